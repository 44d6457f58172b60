/** Two people who change one thing at once: nobody's change is written over unseen. */

import { useState } from "react";
import { type Asked, answerOf } from "./act";

/** What came, and the version that it was at: a change can say that it rests on that. */
export async function versioned<T>(asked: Asked<T>): Promise<{ data: T; headers: Record<string, string> }> {
  const { response } = await asked;
  const data = await answerOf(asked);
  const version = response.headers.get("etag");
  return { data, headers: version ? { "if-match": version } : {} };
}

interface Edit<T, V> {
  /** What is changed, as it was when the form was opened. */
  was: T;
  /** What the form can change of it. */
  of: (thing: T) => V;
  /** The same thing, as it is now. */
  read: () => Asked<T>;
  /** Makes the change, on the condition that what was read is still in force. */
  save: (headers: Record<string, string>, now: T) => Promise<unknown>;
}

/** What somebody else has made of it, once there is such a thing; and how to save. */
export function useEdit<T, V>({ was, of, read, save }: Edit<T, V>) {
  const [theirs, setTheirs] = useState<V>();
  const [base] = useState(() => of(was));
  const submit = async () => {
    const { data, headers } = await versioned(read());
    const now = of(data);
    if (JSON.stringify(now) !== JSON.stringify(theirs ?? base)) {
      setTheirs(now);
      throw {
        code: "generation-conflict",
        what: "Another user changed these settings while you were editing",
        next_step: "Review the current values, then save again to overwrite them.",
      };
    }
    await save(headers, data);
  };
  return { theirs, submit };
}
