/** Some things of one kind in a form, each with fields of its own. */

import { Button, FormFieldGroup, FormFieldGroupHeader } from "@patternfly/react-core";
import { type ReactNode, useId } from "react";

interface Props<T> {
  /** What one of them is: "Server". */
  one: string;
  rows: T[];
  onChange: (rows: T[]) => void;
  /** What a further one begins as. */
  fresh: T;
  /** The fields of one. */
  fields: (row: T, change: (to: Partial<T>) => void) => ReactNode;
}

export function Rows<T extends object>({ one, rows, onChange, fresh, fields }: Props<T>) {
  const id = useId();
  const noun = one === one.toUpperCase() ? one : one.toLowerCase();
  // They have no identity but their place.
  const placed = rows.map((row, place) => ({ row, place }));
  const change = (place: number) => (to: Partial<T>) =>
    onChange(rows.map((row, other) => (other === place ? { ...row, ...to } : row)));
  return (
    <>
      {placed.map(({ row, place }) => (
        <FormFieldGroup
          key={place}
          header={
            <FormFieldGroupHeader
              titleText={{ text: `${one} ${place + 1}`, id: `${id}-${place}` }}
              actions={
                <Button variant="link" onClick={() => onChange(rows.filter((_, other) => other !== place))}>
                  {`Remove ${noun} ${place + 1}`}
                </Button>
              }
            />
          }
        >
          {fields(row, change(place))}
        </FormFieldGroup>
      ))}
      <div>
        <Button variant="secondary" onClick={() => onChange([...rows, fresh])}>
          {`Add ${noun}`}
        </Button>
      </div>
    </>
  );
}
