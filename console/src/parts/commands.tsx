/** What is typed somewhere else, to be copied. */

import { ClipboardCopy, ClipboardCopyVariant } from "@patternfly/react-core";

/** `about` begins in small letters: "Commands …". */
export function Commands({ about, children }: { about: string; children: string }) {
  return (
    <ClipboardCopy
      isCode
      isReadOnly
      isExpanded
      variant={ClipboardCopyVariant.expansion}
      hoverTip="Copy"
      clickTip="Copied"
      textAriaLabel={`Commands ${about}`}
      toggleAriaLabel={`Show commands ${about}`}
    >
      {children}
    </ClipboardCopy>
  );
}
