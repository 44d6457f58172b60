/** The values of a form. */

import { useState } from "react";

/** `bind` returns the `value` and `onChange` properties of a field. */
export function useForm<T extends object>(initial: T) {
  const [values, setValues] = useState(initial);
  const change = (to: Partial<T>) => setValues((values) => ({ ...values, ...to }));
  return { values, change, bind: binder(values, change) };
}

export type Form<T extends object> = ReturnType<typeof useForm<T>>;

export const binder =
  <T>(values: T, change: (to: Partial<T>) => void) =>
  <K extends keyof T>(key: K) => ({
    value: values[key],
    onChange: (value: T[K]) => change({ [key]: value } as unknown as Partial<T>),
  });

/** Options of a `SelectField` that are their own labels. */
export const optionsOf = (names: string[]) => names.map((name) => [name, name] as const);
