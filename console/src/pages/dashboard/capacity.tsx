/** Used, free and provisioned space of each file system. */

import { Progress } from "@patternfly/react-core";
import type { Schemas } from "../../api/client";
import { overcommitment, percentUsed, untilFull, useCapacity } from "../../parts/space";
import { Answered } from "../../parts/trouble";
import { bytes } from "../../parts/words";

const VARIANTS = { ok: undefined, warning: "warning", critical: "danger" } as const;

export function Capacity() {
  return (
    <Answered of={useCapacity()}>
      {({ file_systems }) =>
        file_systems.length ? (
          <ul className="capacity" aria-label="File systems">
            {file_systems.map((space) => (
              <FileSystem key={`${space.host} ${space.mount_point}`} space={space} />
            ))}
          </ul>
        ) : (
          "No file system has been measured yet."
        )
      }
    </Answered>
  );
}

function FileSystem({ space }: { space: Schemas["FileSystemSpace"] }) {
  const notes = [
    `${bytes(space.used)} used`,
    space.snapshot_bytes && `${bytes(space.snapshot_bytes)} in snapshots`,
    `${bytes(space.free)} free`,
    space.provisioned > 0 &&
      `${bytes(space.provisioned)} provisioned${overcommitment(space) > 0 ? " (overcommitted)" : ""}`,
    typeof space.days_until_full === "number" && space.free > 0 && `full in ${untilFull(space.days_until_full)}`,
  ];
  return (
    <li>
      <Progress
        size="sm"
        title={`${space.host}: ${space.mount_point}`}
        value={percentUsed(space)}
        variant={VARIANTS[space.status ?? "ok"]}
      />
      <p className="subtle">{notes.filter(Boolean).join(" · ")}</p>
    </li>
  );
}
