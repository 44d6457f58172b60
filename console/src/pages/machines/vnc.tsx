/** noVNC in a page. */

import RFB from "@novnc/novnc";
import { Button } from "@patternfly/react-core";
import { useRef, useState } from "react";
import { addressOf, Frame, protocols, useConnection } from "./frame";
import { Paste } from "./paste";

/** Keys that the machine must not think held when its keyboard is left: symbol and place on the keyboard. */
const HELD = [
  [0xffe3, "ControlLeft"],
  [0xffe9, "AltLeft"],
] as const;

export default function Vnc({ name, epoch }: { name: string; epoch: number }) {
  const place = useRef<HTMLDivElement>(null);
  const screen = useRef<RFB>(undefined);
  const reached = useConnection(name, epoch, (connected, lost) => {
    if (!place.current) return;
    const own = new RFB(place.current, addressOf(name, "screen"), { wsProtocols: protocols() });
    own.scaleViewport = true;
    own.background = "transparent";
    screen.current = own;
    own.addEventListener("connect", () => {
      if (connected()) own.focus({ preventScroll: true });
    });
    own.addEventListener("disconnect", lost);
    return () => own.disconnect();
  });
  const [isPasting, setPasting] = useState(false);
  const isConnected = useRef(false);
  isConnected.current = reached === "connected";
  const send = (symbol: number, down?: boolean) => {
    if (!isConnected.current)
      throw { code: "refused", what: "The connection to the screen was lost, so the text is incomplete" };
    screen.current?.sendKey(symbol, "", down);
  };
  const release = () => {
    for (const [symbol, code] of HELD) screen.current?.sendKey(symbol, code, false);
  };
  const press = () => {
    screen.current?.sendCtrlAltDel();
    screen.current?.focus();
  };
  return (
    <Frame
      reached={reached}
      focus={() => screen.current?.focus()}
      release={release}
      more={
        <>
          <Button variant="secondary" onClick={press}>
            Ctrl+Alt+Del
          </Button>
          <Button variant="secondary" onClick={() => setPasting(true)}>
            Paste
          </Button>
          {isPasting && <Paste send={send} onClose={() => setPasting(false)} />}
        </>
      }
    >
      <div ref={place} />
    </Frame>
  );
}
