/** Dialogs: a form that keeps what was typed until it is saved, and a last question before something is lost. */

import { Button, Content, Form, Modal, ModalBody, ModalFooter, ModalHeader } from "@patternfly/react-core";
import { useQueryClient } from "@tanstack/react-query";
import { type ReactNode, useEffect, useId, useRef, useState } from "react";
import { useAct } from "./act";
import { withCode } from "./code";
import { TextField } from "./fields";
import { Trouble } from "./trouble";

/** Closes a dialog that is still open: work may end when it was closed, and another one is open by then. */
export function useClose(onClose: () => void) {
  const here = useRef(true);
  useEffect(() => {
    here.current = true;
    return () => {
      here.current = false;
    };
  }, []);
  return () => {
    if (here.current) onClose();
  };
}

/** Scrolls to an error, which is out of sight at the end of a long form. */
export function reveal(element: HTMLElement | null) {
  element?.scrollIntoView({ block: "nearest" });
}

interface FormProps {
  title: string;
  about?: ReactNode;
  /** On the button. */
  save: string;
  /** On the button that closes the dialog. */
  cancel?: string;
  /** Why it cannot be saved yet: shown fields say more. */
  wrong?: boolean;
  /** There is nothing left to be given up. */
  done?: boolean;
  /** Closes the dialog after it, unless it gives `false`: then there is more to say. */
  onSave: () => Promise<unknown>;
  onClose: () => void;
  children?: ReactNode;
}

export function FormDialog({
  title,
  about,
  save,
  cancel = "Cancel",
  wrong = false,
  done = false,
  onSave,
  onClose,
  children,
}: FormProps) {
  const label = useId();
  const queries = useQueryClient();
  const close = useClose(onClose);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState<unknown>();
  const submit = async () => {
    setBusy(true);
    setError(undefined);
    try {
      const more = (await onSave()) === false;
      void queries.invalidateQueries();
      setBusy(false);
      if (!more) close();
    } catch (error) {
      setError(error);
      setBusy(false);
    }
  };
  return (
    <Modal isOpen variant="medium" aria-labelledby={label} onClose={onClose}>
      <ModalHeader title={title} labelId={label} description={withCode(about)} />
      <ModalBody tabIndex={0} aria-label={title}>
        <Form
          id={`${label}-form`}
          onSubmit={(event) => {
            event.preventDefault();
            if (!wrong && !busy) void submit();
          }}
        >
          {children}
          {error !== undefined && (
            <div ref={reveal}>
              <Trouble error={error} />
            </div>
          )}
        </Form>
      </ModalBody>
      <ModalFooter>
        <Button type="submit" form={`${label}-form`} isDisabled={wrong || busy} isLoading={busy}>
          {save}
        </Button>
        {!done && (
          <Button variant="link" onClick={onClose}>
            {cancel}
          </Button>
        )}
      </ModalFooter>
    </Modal>
  );
}

export interface Question {
  title: string;
  /** What is lost, and what stays. */
  lost: ReactNode;
  /** On the button. */
  act: string;
  /** Told when it is done. */
  done: string;
  /** To be typed before data is destroyed. */
  type?: string;
  work: () => Promise<unknown>;
}

/** Asks before something is done that cannot be undone. */
export function Ask({ question, onClose }: { question: Question; onClose: () => void }) {
  const label = useId();
  const act = useAct();
  const close = useClose(onClose);
  const [typed, setTyped] = useState("");
  const [busy, setBusy] = useState(false);
  const sure = question.type === undefined || typed === question.type;
  const go = async () => {
    setBusy(true);
    await act(question.done, question.work);
    close();
  };
  return (
    <Modal isOpen variant="small" aria-labelledby={label} onClose={onClose}>
      <ModalHeader title={question.title} titleIconVariant="warning" labelId={label} />
      <ModalBody>
        <Content>{withCode(question.lost)}</Content>
        {question.type !== undefined && (
          <Form onSubmit={(event) => event.preventDefault()}>
            <TextField label={`Type ${question.type} to confirm`} value={typed} onChange={setTyped} />
          </Form>
        )}
      </ModalBody>
      <ModalFooter>
        <Button variant="danger" isDisabled={!sure || busy} isLoading={busy} onClick={go}>
          {question.act}
        </Button>
        <Button variant="link" onClick={onClose}>
          Cancel
        </Button>
      </ModalFooter>
    </Modal>
  );
}
