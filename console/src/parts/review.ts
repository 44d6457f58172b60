/** The last step of a wizard. */

import type { WizardFooterProps } from "@patternfly/react-core";
import { useState } from "react";

/** A footer with Back, Cancel and a button that runs `work`. `reset` clears the error of the last attempt. */
export function useReview(button: string, work: () => Promise<unknown>, ready = true) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<unknown>();
  const reset = () => setError(undefined);
  const onNext = async () => {
    reset();
    setBusy(true);
    await work().catch(setError);
    setBusy(false);
  };
  const footer: Partial<WizardFooterProps> = {
    nextButtonText: button,
    nextButtonProps: { isLoading: busy },
    isNextDisabled: busy || !ready,
    isBackDisabled: busy,
    isCancelHidden: busy,
    onNext,
  };
  return { footer, error, reset };
}
