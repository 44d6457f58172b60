/** Provisioned, used and free space, and the note on free space in forms that create or grow an image. */

import { Alert } from "@patternfly/react-core";
import { api, type Schemas } from "../api/client";
import { bytes, some } from "./words";

type FileSystem = Schemas["FileSystemSpace"];

export const useCapacity = () => api.useQuery("get", "/api/v1/capacity", {}, { refetchInterval: 5000 });

/** As in `df`, blocks reserved for root do not count. */
export const percentUsed = ({ used, free }: FileSystem) => Math.floor((100 * used) / Math.max(used + free, 1));

/** The bytes by which thin images could outgrow the free space, after `added` more bytes are provisioned. */
export const overcommitment = (space: FileSystem, added = 0) => (space.unallocated ?? 0) + added - space.free;

export function untilFull(days: number): string {
  if (days < 1) return "less than a day";
  return days > 365 ? "more than a year" : `about ${some(Math.round(days), "day")}`;
}

/** The space of a device of this host, and of its file system. */
export function useDeviceSpace(name: string) {
  const capacity = useCapacity().data;
  const host = api.useQuery("get", "/api/v1/host").data?.name;
  const device = capacity?.devices.find((device) => device.name === name);
  const fileSystem = capacity?.file_systems.find(
    (space) => space.host === host && space.mount_point === device?.mount_point,
  );
  return { device, fileSystem };
}

/** The free space, with a warning if `added` bytes do not fit. */
export function SpaceNote({ space, added, thick }: { space: FileSystem; added: number; thick: boolean }) {
  const free = `${bytes(space.free)} is free on ${space.mount_point}.`;
  const excess = overcommitment(space, added);
  if (added <= 0 || excess <= 0) return <p>{free}</p>;
  if (thick && added > space.free) {
    return (
      <Alert isInline isLiveRegion variant="danger" title="Not enough free space">
        {`${free} Thick provisioning allocates ${bytes(added)} at once.`}
      </Alert>
    );
  }
  return (
    <Alert isInline isLiveRegion variant="warning" title="This size overcommits the file system">
      {`${free} Thin images could need ${bytes(excess)} more than that. Writes fail when the file system is full.`}
    </Alert>
  );
}
