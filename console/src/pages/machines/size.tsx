/** How large a virtual machine is. */

import { TextField } from "../../parts/fields";
import { sizeOf } from "../../parts/words";

const MIB = 2 ** 20;

export interface Size {
  processors: string;
  memory: string;
}

/** Memory in MiB; nothing where it is no such size. */
function mebibytes(text: string): number | undefined {
  const size = sizeOf(text);
  if (size === undefined) return undefined;
  // As on the command line, a number without a unit is in MiB.
  return /[a-z]/i.test(text) || size % MIB === 0 ? Math.ceil(size / MIB) : size;
}

/** A number of MiB, so that it can be read back. */
export const memoryText = (mebibytes: number) =>
  mebibytes % 1024 === 0 ? `${mebibytes / 1024} GiB` : `${mebibytes} MiB`;

/** As the service wants it. */
export const sizeText = ({ processors, memory }: Size) => ({
  processors: Number(processors),
  memory: mebibytes(memory) ?? 0,
});

const wrongOf = ({ processors, memory }: Size) => ({
  processors: !/^([1-9]|[1-5]\d|6[0-4])$/.test(processors) && "Enter a number from 1 to 64.",
  memory: mebibytes(memory) === undefined && "Enter a size, such as 2 GiB.",
});

export const isSize = (size: Size) => !Object.values(wrongOf(size)).some(Boolean);

export function SizeFields({ size, change }: { size: Size; change: (to: Partial<Size>) => void }) {
  const wrong = wrongOf(size);
  return (
    <>
      <TextField
        label="vCPUs"
        type="number"
        value={size.processors}
        onChange={(processors) => change({ processors })}
        wrong={wrong.processors}
        required
      />
      <TextField
        label="Memory"
        value={size.memory}
        onChange={(memory) => change({ memory })}
        wrong={wrong.memory}
        required
      />
    </>
  );
}
