/** The fields that choose a disk to format, or a share to mount. */

import { Alert } from "@patternfly/react-core";
import type { Schemas } from "../api/client";
import { SelectField, TextField } from "./fields";
import { useForm } from "./form";
import { bytes } from "./words";

/** `source` is undefined until a disk is chosen and, if it has data, its serial number is typed. */
export function useDiskFields(disks: Schemas["SpareDisk"][], host = "") {
  const { values, bind, change } = useForm({ host, serial: "", typed: "" });
  // A disk without a serial number has the same name on another host.
  if (values.host !== host) change({ host, serial: "", typed: "" });
  const disk = disks.find(({ serial }) => serial === values.serial);
  const typed = values.typed.trim();
  const isSure = disk && (typed ? typed === disk.serial : !disk.contents || disk.reusable);
  const describe = ({ name, size, model, serial, contents }: Schemas["SpareDisk"]) =>
    [
      serial,
      `${name}: ${bytes(size)}, ${model || "unknown model"}, serial ${serial}${contents ? ", has data" : ""}`,
    ] as const;
  const fields = (
    <>
      <SelectField
        label="Disk"
        {...bind("serial")}
        options={[["", disks.length ? "Select a disk" : "No unused disk"], ...disks.map(describe)]}
      />
      {disk?.reusable && !typed && (
        <Alert isInline variant="info" title="Sanctum has used this disk before. It is mounted with its data." />
      )}
      {disk?.contents && (!disk.reusable || typed) && (
        <Alert isInline variant="warning" title={`Formatting destroys the disk's data: ${disk.contents}`} />
      )}
      {disk && (
        <TextField
          label="Serial number"
          {...bind("typed")}
          help={`To destroy data on the disk, type ${disk.serial}. An empty disk needs no confirmation.`}
          wrong={typed !== "" && !isSure && "That is not this disk's serial number."}
          autoComplete="off"
        />
      )}
    </>
  );
  return { fields, source: isSure ? { disk: { disk: disk.serial, destroy_data: typed || undefined } } : undefined };
}

export const SHARE_HELP = "`//nas/backup` for SMB, or `nas:/volume1/backup` for NFS.";

export function useShareFields() {
  const { values, bind } = useForm({ address: "", user: "", password: "" });
  const [address, user] = [values.address.trim(), values.user.trim()];
  const fields = (
    <>
      <TextField label="Share" {...bind("address")} help={SHARE_HELP} required />
      <TextField
        label="SMB user"
        {...bind("user")}
        help="Leave empty for NFS and for guest access."
        autoComplete="off"
      />
      {user && <TextField label="SMB password" type="password" {...bind("password")} autoComplete="new-password" />}
    </>
  );
  return { fields, share: address ? { address, ...(user && { user, password: values.password }) } : undefined };
}

/** The texts of the box that confirms a pool's NFS export option. */
export const NFS_SYNC = {
  label: "The pool is on an NFS export with the option sync",
  help: "An async export loses acknowledged writes when the NAS loses power. Without this confirmation, a pool on NFS is refused, or stops when the NAS or the SAN host restarts.",
};
