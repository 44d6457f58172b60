/** The fields of a retention policy, and the preview of its deletions. */

import { Alert, Grid } from "@patternfly/react-core";
import type { Schemas } from "../../api/client";
import { TextField } from "../../parts/fields";
import { moment } from "../../parts/words";

export type Retention = Schemas["RetentionSent"];

const RULES = ["last", "hourly", "daily", "weekly", "monthly", "yearly"] as const;
/** The most deletions that a preview lists. */
const LISTED = 20;

/** For example, "last 3, 7 daily". Empty for a policy without rules. */
export const describeRetention = (keep: Retention = {}) =>
  RULES.filter((rule) => keep[rule])
    .map((rule) => (rule === "last" ? `last ${keep.last}` : `${keep[rule]} ${rule}`))
    .join(", ");

interface CountProps {
  label: string;
  help?: string;
  value?: number;
  onChange: (count: number) => void;
}

/** Accepts up to four digits, and shows 0 as an empty field. */
export function CountField({ value, onChange, ...more }: CountProps) {
  return (
    <TextField
      {...more}
      value={String(value || "")}
      onChange={(text) => /^\d{0,4}$/.test(text) && onChange(Number(text))}
    />
  );
}

export function RetentionFields({ keep = {}, onChange }: { keep?: Retention; onChange: (keep: Retention) => void }) {
  return (
    <Grid hasGutter span={4} md={2}>
      {RULES.map((rule) => (
        <CountField
          key={rule}
          label={`Keep ${rule}`}
          value={keep[rule]}
          onChange={(count) => onChange({ ...keep, [rule]: count })}
        />
      ))}
    </Grid>
  );
}

export function Deletions({ expiring }: { expiring: Schemas["Expiring"][] }) {
  if (expiring.length === 0) return <Alert isInline variant="info" title="This policy deletes nothing now" />;
  return (
    <Alert isInline variant="warning" title={`To be deleted: ${expiring.length}`}>
      {expiring.slice(0, LISTED).map(({ device, name, created }) => (
        <p key={`${device}/${name}`}>{`${name} of ${device}, ${moment(created)}`}</p>
      ))}
      {expiring.length > LISTED && <p>{`and ${expiring.length - LISTED} more`}</p>}
    </Alert>
  );
}
