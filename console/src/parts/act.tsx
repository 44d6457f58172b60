/** What a person does, and what came of it. */

import { Alert, AlertActionCloseButton, AlertGroup } from "@patternfly/react-core";
import { useQueryClient } from "@tanstack/react-query";
import { createContext, type ReactNode, useCallback, useContext, useEffect, useMemo, useState } from "react";
import { type Problem, problemOf } from "../api/client";
import { withCode } from "./code";
import { ProblemText } from "./trouble";

/** How long good news stay, in milliseconds. An error stays until it is closed or the page changes. */
const SHOWN = 6000;
/** A longer result has advice in it, so it stays too. */
const BRIEF = 120;

interface Note {
  id: number;
  done: string;
  problem?: Problem;
}

type Tell = (done: string, problem?: Problem) => void;

const Notes = createContext<Tell>(() => {});
let last = 0;

export function NotesAbove({ children }: { children: ReactNode }) {
  const [notes, setNotes] = useState<Note[]>([]);
  const tell = useCallback<Tell>((done, problem) => {
    last += 1;
    setNotes((notes) => [...notes.filter((note) => note.problem).slice(-2), { id: last, done, problem }]);
  }, []);
  useEffect(() => {
    // An error belongs to the page that caused it.
    const dropErrors = () => setNotes((notes) => notes.filter((note) => !note.problem));
    window.addEventListener("hashchange", dropErrors);
    return () => window.removeEventListener("hashchange", dropErrors);
  }, []);
  const close = (id: number) => setNotes((notes) => notes.filter((note) => note.id !== id));
  return (
    <Notes.Provider value={tell}>
      {children}
      <AlertGroup isLiveRegion hasAnimations={false} className="messages" aria-label="Messages">
        {notes.map(({ id, done, problem }) => (
          <Alert
            key={id}
            isInline
            variant={problem ? "danger" : "success"}
            title={withCode(problem?.what ?? done)}
            timeout={problem || done.length > BRIEF ? false : SHOWN}
            onTimeout={() => close(id)}
            actionClose={<AlertActionCloseButton onClose={() => close(id)} />}
          >
            {problem && <ProblemText problem={problem} />}
          </Alert>
        ))}
      </AlertGroup>
    </Notes.Provider>
  );
}

export type Asked<T> = Promise<{ data?: T; error?: unknown; response: Response }>;

/** An answer of the API: what came, or its problem thrown. */
export async function answerOf<T>(asked: Asked<T>): Promise<T> {
  const { data, error, response } = await asked;
  if (!response.ok) throw error ?? new Error(response.statusText);
  return data as T;
}

/** Makes something, and asks once more where the answer was lost on its way: it is made once all the same. */
export async function once<T>(ask: (headers: { "idempotency-key": string }) => Asked<T>): Promise<T> {
  const headers = { "idempotency-key": crypto.randomUUID() };
  try {
    return await answerOf(ask(headers));
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    return answerOf(ask(headers));
  }
}

/** Does something, tells what came of it, and has what is shown asked for again. Whether it went well. */
export function useAct() {
  const tell = useContext(Notes);
  const queries = useQueryClient();
  return useMemo(
    () =>
      async (done: string, work: () => Promise<unknown>): Promise<boolean> => {
        try {
          await work();
          tell(done);
          return true;
        } catch (error) {
          tell(done, problemOf(error));
          return false;
        } finally {
          void queries.invalidateQueries();
        }
      },
    [tell, queries],
  );
}
