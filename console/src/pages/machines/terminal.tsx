/** xterm.js in a page: a terminal at a serial line. */

import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { useEffect, useRef } from "react";
import { openStyled } from "../../parts/sheets";
import { addressOf, Frame, protocols, useConnection } from "./frame";

/** What guests take a serial line's terminal for. */
const SIZE = { cols: 80, rows: 24 };

/** Lines that can be scrolled back to. */
const KEPT = 5000;

/** Bytes that go to the machine at once. */
const PIECE = 4096;

/** Letters as large as fit, in pixels: none is wider than 0.61 of its height, with 1.25 from line to line. */
const fitting = ({ width, height }: { width: number; height: number }) =>
  Math.max(4, Math.floor(Math.min(width / SIZE.cols / 0.61, height / SIZE.rows / 1.25)));

interface SerialProps {
  name: string;
  epoch: number;
  /** Somebody has the line. */
  attended: boolean;
}

export default function Serial({ name, epoch, attended }: SerialProps) {
  const place = useRef<HTMLDivElement>(null);
  const terminal = useRef<Terminal>(undefined);
  const line = useRef<WebSocket>(undefined);
  useEffect(() => {
    const within = place.current;
    if (!within) return;
    // What is said there can be read aloud, too.
    const own = new Terminal({ ...SIZE, scrollback: KEPT, screenReaderMode: true, fontFamily: "monospace" });
    const close = openStyled(() => own.open(within));
    const fits = new ResizeObserver(() => {
      own.options.fontSize = fitting({ width: within.clientWidth, height: within.clientHeight });
    });
    fits.observe(within);
    own.onData((typed) => {
      const [to, bytes] = [line.current, new TextEncoder().encode(typed)];
      if (to?.readyState !== WebSocket.OPEN) return;
      for (let at = 0; at < bytes.length; at += PIECE) to.send(bytes.slice(at, at + PIECE));
    });
    terminal.current = own;
    return () => {
      fits.disconnect();
      own.dispose();
      close();
    };
  }, []);
  const reached = useConnection(name, epoch, (connected, lost) => {
    const own = new WebSocket(addressOf(name, "serial"), protocols());
    own.binaryType = "arraybuffer";
    own.addEventListener("open", () => {
      if (connected()) terminal.current?.focus();
    });
    own.addEventListener("message", ({ data }) => terminal.current?.write(new Uint8Array(data)));
    own.addEventListener("close", lost);
    line.current = own;
    return () => own.close();
  });
  return (
    <Frame
      reached={reached}
      why={
        reached === "lost" &&
        attended &&
        "Another user has the serial console open. You will be connected when that user disconnects."
      }
      focus={() => terminal.current?.focus()}
    >
      <div ref={place} className="terminal-place" />
    </Frame>
  );
}
