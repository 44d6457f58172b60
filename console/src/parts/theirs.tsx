import { Alert } from "@patternfly/react-core";
import { Facts } from "./facts";
import { fieldsOf } from "./labels";

/** What somebody else has saved meanwhile. */
export function Theirs({ values }: { values: object | undefined }) {
  if (!values) return null;
  return (
    <Alert isInline variant="info" title="Current values">
      <Facts columns="2Col" facts={fieldsOf(values)} />
    </Alert>
  );
}
