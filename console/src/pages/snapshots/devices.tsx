/** Selection of the devices for a snapshot or backup, and the cost of their snapshots. */

import { Alert, FormGroup } from "@patternfly/react-core";
import { useQueries } from "@tanstack/react-query";
import { useId } from "react";
import { api } from "../../api/client";
import { CheckField } from "../../parts/fields";
import { Answered, Trouble } from "../../parts/trouble";
import { bytes, duration } from "../../parts/words";

/** The names of the devices that support snapshots and backups. */
export const useDeviceNames = () =>
  api.useQuery(
    "get",
    "/api/v1/devices",
    {},
    {
      select: (all) => all.filter(({ kind }) => ["image", "block", "rbd"].includes(kind)).map(({ name }) => name),
    },
  );

export function DevicesField({ value, onChange }: { value: string[]; onChange: (devices: string[]) => void }) {
  const id = useId();
  const devices = useDeviceNames();
  return (
    <FormGroup role="group" label="Devices" fieldId={id} isStack>
      <Answered of={devices}>
        {(names) =>
          [...new Set([...names, ...value])].map((name) => (
            <CheckField
              key={name}
              label={name}
              value={value.includes(name)}
              onChange={(checked) => onChange(checked ? [...value, name] : value.filter((other) => other !== name))}
            />
          ))
        }
      </Answered>
      {devices.data?.length === 0 && "This host has no image files, physical disks or RBD images."}
    </FormGroup>
  );
}

/** The cost of one snapshot of each device. `known` is false until every estimate has arrived. */
export function useCost(devices: string[]) {
  const estimates = useQueries({
    queries: devices.map((device) =>
      api.queryOptions(
        "get",
        "/api/v1/devices/{device}/snapshot-estimate",
        { params: { path: { device } } },
        { gcTime: 0 },
      ),
    ),
  });
  const notes = estimates.map(({ data, error }, index) => {
    const device = devices[index];
    if (error) return <Trouble key={device} error={error} />;
    if (!data) return <p key={device}>{`Estimating the cost for ${device}…`}</p>;
    if (data.method !== "copy")
      return (
        <Alert
          key={device}
          isInline
          isPlain
          variant="info"
          title={`A snapshot of ${device} shares its blocks with the image`}
        />
      );
    return (
      <Alert key={device} isInline variant="warning" title={`A snapshot of ${device} is a full copy`}>
        {`It copies ${bytes(data.bytes)} and takes about ${duration(Math.max(data.seconds, 1))}. `}
        {`The file system has ${bytes(data.space.free)} free. For instant snapshots, keep images on XFS.`}
      </Alert>
    );
  });
  return { known: estimates.every(({ data }) => data), notes };
}
