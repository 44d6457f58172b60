/** One stream of events keeps everything on the page up to date. */

import type { QueryClient } from "@tanstack/react-query";
import { EventSourceParserStream } from "eventsource-parser/stream";
import { useEffect, useState } from "react";
import { base, guard, routed, type Schemas } from "./client";

/** What is shown is asked for again at most this often, in milliseconds. */
const REFRESH = 500;
/** Between two tries to reach a service that does not answer. */
const PAUSE = 2000;

/** Milliseconds for which background requests leave the network and the CPU to the first page. */
const STARTUP = 1000;

/** False for `STARTUP` milliseconds after mounting. */
export function useSettled(): boolean {
  const [isSettled, setSettled] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(true), STARTUP);
    return () => clearTimeout(timer);
  }, []);
  return isSettled;
}

/** Whether the service answers. */
export function useLive(queries: QueryClient): boolean {
  const isSettled = useSettled();
  const [connected, setConnected] = useState(true);
  useEffect(() => {
    if (!isSettled) return undefined;
    const ended = new AbortController();
    let refresh: ReturnType<typeof setTimeout> | undefined;
    const changed = () => {
      refresh ??= setTimeout(() => {
        refresh = undefined;
        void queries.invalidateQueries();
      }, REFRESH);
    };
    void follow(ended.signal, setConnected, changed);
    return () => {
      ended.abort();
      clearTimeout(refresh);
    };
  }, [queries, isSettled]);
  return connected;
}

async function follow(signal: AbortSignal, setConnected: (is: boolean) => void, changed: () => void) {
  while (!signal.aborted) {
    try {
      const answer = await fetch(routed(`${base}/api/v1/events/stream`), { headers: guard.headers(), signal });
      if (answer.status === 401) return guard.forget();
      if (answer.status === 503) {
        // It answers, and has no place for one more who follows.
        setConnected(true);
        changed();
        await new Promise((resolve) => setTimeout(resolve, PAUSE));
        continue;
      }
      if (!answer.ok || !answer.body) throw new Error(answer.statusText);
      setConnected(true);
      // Whatever happened while nobody listened.
      changed();
      const events = answer.body.pipeThrough(new TextDecoderStream()).pipeThrough(new EventSourceParserStream());
      for (const reader = events.getReader(); ;) {
        const { done } = await reader.read();
        if (done) break;
        changed();
      }
    } catch {
      if (signal.aborted) return;
      setConnected(false);
    }
    await new Promise((resolve) => setTimeout(resolve, PAUSE));
  }
}

export type Event = Schemas["Event"];
