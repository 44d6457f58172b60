/** Types text into a guest, which works without a guest agent, also at a login prompt. */

import { useEffect, useRef, useState } from "react";
import { FormDialog } from "../../parts/dialog";
import { LinesField } from "../../parts/fields";

const LENGTH_MAX = 2000;
/** Milliseconds between characters. Faster typing overflows the emulated keyboard's buffer. */
const PAUSE = 50;
const SHIFT = 0xffe1;
const SYMBOLS: Record<string, number> = { "\n": 0xff0d, "\t": 0xff09 };

interface Props {
  /** Presses or releases a key, or does both. Throws if the screen is not connected. */
  send: (symbol: number, down?: boolean) => void;
  onClose: () => void;
}

export function Paste({ send, onClose }: Props) {
  const [text, setText] = useState("");
  const isOpen = useRef(true);
  useEffect(() => {
    isOpen.current = true;
    return () => {
      isOpen.current = false;
    };
  }, []);
  const type = async () => {
    const [other] = text.match(/[^ -~\n\t]/u) ?? [];
    if (other) throw { code: "refused", what: `A US keyboard has no key for "${other}"` };
    if (text.length > LENGTH_MAX) throw { code: "refused", what: `The text is longer than ${LENGTH_MAX} characters` };
    for (const character of text) {
      if (!isOpen.current) return;
      const isShifted = /[A-Z~!@#$%^&*()_+{}|:"<>?]/.test(character);
      if (isShifted) send(SHIFT, true);
      send(SYMBOLS[character] ?? character.charCodeAt(0));
      if (isShifted) send(SHIFT, false);
      await new Promise((resolve) => setTimeout(resolve, PAUSE));
    }
  };
  return (
    <FormDialog
      title="Paste text"
      about="The text is typed into the guest, which must use the US keyboard layout."
      save="Type"
      wrong={!text}
      onSave={type}
      onClose={onClose}
    >
      <LinesField label="Text" value={text} onChange={setText} />
    </FormDialog>
  );
}
