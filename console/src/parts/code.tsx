import type { ReactNode } from "react";

/** Shows the parts of a message that are in backticks, such as commands, as code. Other nodes pass unchanged. */
export function withCode(text: ReactNode): ReactNode {
  if (typeof text !== "string" || !text.includes("`")) return text;
  return text.split(/`([^`]+)`/).map((part, place) =>
    place % 2 ? (
      // biome-ignore lint/suspicious/noArrayIndexKey: the parts are identified only by their position
      <code key={place} className="exact">
        {part}
      </code>
    ) : (
      part
    ),
  );
}
