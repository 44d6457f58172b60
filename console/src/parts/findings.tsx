/** The findings of a validation or of the doctor, the most severe first. */

import { Label } from "@patternfly/react-core";
import { withCode } from "./code";
import { Brief } from "./details";
import { labelOf } from "./labels";
import { Listing } from "./listing";

const COLORS: Record<string, "green" | "blue" | "grey" | "orange" | "red"> = {
  ok: "green",
  note: "blue",
  "not-run": "grey",
  warning: "orange",
  failure: "red",
};

interface Finding {
  title: string;
  category: string;
  host: string | null;
  subject: string;
  verdict: string;
  saw: string;
  why: string;
  mend: string;
}

export interface Report {
  title: string;
  summary?: string;
  findings: Finding[];
}

export const severity = (verdict: string) => Object.keys(COLORS).indexOf(verdict.replace(" ", "-"));

export const Verdict = ({ verdict }: { verdict: string }) => (
  <Label color={COLORS[verdict.replace(" ", "-")] ?? "grey"}>{labelOf(verdict)}</Label>
);

export function Findings({ report }: { report: Report }) {
  return (
    <>
      <p>{report.summary}</p>
      <Listing
        label="findings"
        rows={[...report.findings].sort((a, b) => severity(b.verdict) - severity(a.verdict))}
        keyOf={(finding) => `${finding.title} ${finding.host} ${finding.subject}`}
        columns={[
          {
            title: "Result",
            by: (finding) => severity(finding.verdict),
            cell: (finding) => <Verdict verdict={finding.verdict} />,
          },
          { title: "Test", by: (finding) => finding.title, cell: (finding) => finding.title },
          { title: "Host", by: (finding) => finding.host ?? "", cell: (finding) => finding.host ?? "All" },
          {
            title: "Finding",
            cell: (finding) => (
              <>
                <Brief text={finding.saw} />
                {["warning", "failure"].includes(finding.verdict) && (
                  <>
                    <div>Why it matters: {finding.why}</div>
                    <div>What to do: {withCode(finding.mend)}</div>
                  </>
                )}
              </>
            ),
          },
        ]}
        empty="No tests were run."
      />
    </>
  );
}
