/** What people connect to a virtual machine: its screen, and a terminal at its serial line. */

import { Button, Content, Label } from "@patternfly/react-core";
import { type KeyboardEvent, type ReactNode, useEffect, useRef, useState } from "react";
import { base, guard } from "../../api/client";

/** How long after its end a connection is tried anew, in milliseconds: the machine may have moved. */
const AGAIN = 1500;

/** With these a WebSocket to a machine begins. */
export const protocols = () => ["binary", ...guard.protocols()];

export const addressOf = (name: string, what: "screen" | "serial") => {
  const place = `${base}/api/v1/cluster/machines/${encodeURIComponent(name)}/${what}`;
  return new URL(place, window.location.href.replace(/^http/, "ws")).href;
};

const STATES = { connecting: "Connecting", connected: "Connected", lost: "Reconnecting" };

export type Reached = keyof typeof STATES;

/**
 * Has `connect` make a connection, and another one whenever that has ended; what it returns ends it. `epoch`: another number is
 * another place, to which a new connection leads. `connected` says whether keys are to go there: whoever has gone elsewhere
 * meanwhile is not fetched back by a new connection.
 */
export function useConnection(
  name: string,
  epoch: number,
  connect: (connected: () => boolean, lost: () => void) => (() => void) | undefined,
): Reached {
  const [reached, setReached] = useState<Reached>("connecting");
  const [turn, setTurn] = useState(0);
  const isFirst = useRef(true);
  // biome-ignore lint/correctness/useExhaustiveDependencies: each turn and each place is a connection of its own
  useEffect(() => {
    let ended = false;
    let isLost = false;
    let again: ReturnType<typeof setTimeout> | undefined;
    const lost = () => {
      if (ended) return;
      isLost = true;
      setReached("lost");
      again = setTimeout(() => setTurn((turn) => turn + 1), AGAIN);
    };
    const connected = () => {
      setReached("connected");
      const at = document.activeElement;
      const takesKeys = isFirst.current || !at || at === document.body || at.closest(".screen") !== null;
      isFirst.current = false;
      return takesKeys;
    };
    const end = connect(connected, lost);
    return () => {
      ended = true;
      clearTimeout(again);
      if (!isLost) setReached("connecting");
      end?.();
    };
  }, [name, epoch, turn]);
  return reached;
}

interface FrameProps {
  reached: Reached;
  /** Why it is not reached, where that is known. */
  why?: string | false;
  /** Has keys go to the machine. */
  focus: () => void;
  /** Done before they come back. */
  release?: () => void;
  /** What else can be done. */
  more?: ReactNode;
  children: ReactNode;
}

/** A place where keys go to a machine, until they are to come back. */
export function Frame({ reached, why, focus, release, more, children }: FrameProps) {
  const frame = useRef<HTMLDivElement>(null);
  const leave = useRef<HTMLButtonElement>(null);
  useEffect(() => {
    // The height of what is above the screen depends on the window's width and on messages.
    const main = frame.current?.closest("main");
    const fit = () => {
      const top = (frame.current?.getBoundingClientRect().top ?? 0) + (main?.scrollTop ?? 0);
      if (!document.fullscreenElement) frame.current?.style.setProperty("--top", `${top}px`);
    };
    const observer = new ResizeObserver(fit);
    for (const element of [document.body, ...(main?.children ?? [])]) observer.observe(element);
    return () => observer.disconnect();
  }, []);
  /** Before anybody else sees the key: whoever uses no pointer would be caught in the machine else. */
  const free = (event: KeyboardEvent) => {
    if (!(event.ctrlKey && event.altKey && event.code === "KeyG")) return;
    event.preventDefault();
    event.stopPropagation();
    release?.();
    leave.current?.focus();
  };
  return (
    <>
      <div className="actions">
        <Label color={reached === "connected" ? "green" : "orange"}>{STATES[reached]}</Label>
        <Button ref={leave} variant="secondary" onClick={focus}>
          Capture keyboard
        </Button>
        {more}
        <Button variant="secondary" onClick={() => void frame.current?.requestFullscreen()}>
          Full screen
        </Button>
      </div>
      <Content component="p">{why || "Press Ctrl+Alt+G to release the keyboard."}</Content>
      <div ref={frame} className="screen" onKeyDownCapture={free}>
        {children}
      </div>
    </>
  );
}
