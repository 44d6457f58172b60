/** Where a target sends the initiators that log in. */

import type { Schemas } from "../../api/client";
import { CheckField, TextField } from "../../parts/fields";

type Redirect = Schemas["Redirect"];

/** For people. */
export const waysOf = (redirects: Redirect[] = []) =>
  redirects.map(({ portal, to }) => (portal ? `${to} from ${portal}` : to)).join(", ") || "None";

/** One address for all of them; what says more is made with the command line, and stays. */
export function RedirectField({ value, onChange }: { value: Redirect[]; onChange: (value: Redirect[]) => void }) {
  const [one] = value;
  if (value.length > 1 || one?.portal) return null;
  return (
    <>
      <TextField
        label="Redirect initiators to"
        value={one?.to ?? ""}
        onChange={(to) => onChange(to ? [{ permanent: false, ...one, to }] : [])}
        placeholder="10.0.0.2:3260"
        help="Optional: another address of this target, on this host or another. Connected initiators are also asked to move."
      />
      {one && (
        <CheckField
          label="Permanent redirect"
          value={one.permanent ?? false}
          onChange={(permanent) => onChange([{ ...one, permanent }])}
        />
      )}
    </>
  );
}
