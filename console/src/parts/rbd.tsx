/** The fields of a new RBD device. */

import type { ReactNode } from "react";
import type { Schemas } from "../api/client";
import { ChoiceField, TextField } from "./fields";
import { useGateways } from "./gateways";
import { useMay } from "./session";

export const rbdDefaults = { existing: false, pool: "rbd", image: "", cephConf: "", cephUser: "", cephKey: "" };
export type Rbd = typeof rbdDefaults;

const optional = (text: string) => text.trim() || undefined;

export const rbdBacking = (rbd: Rbd, size: number, block_size: number): Schemas["NewDevice"]["backing"] => ({
  kind: "rbd",
  pool: rbd.pool.trim(),
  image: optional(rbd.image),
  size: rbd.existing ? undefined : size,
  block_size,
  ceph: { conf: optional(rbd.cephConf), user: optional(rbd.cephUser), keyring: optional(rbd.cephKey) },
});

interface Props {
  rbd: Rbd;
  change: (to: Partial<Rbd>) => void;
  /** The size field, for a new image. */
  size: ReactNode;
}

export function RbdFields({ rbd, change, size }: Props) {
  const administrator = useMay("administrator");
  const needsSetup = useGateways().data === null;
  const bind = (key: Exclude<keyof Rbd, "existing">) => ({
    value: rbd[key],
    onChange: (value: string) => change({ [key]: value }),
  });
  return (
    <>
      {administrator && (
        <ChoiceField
          label="RBD image"
          value={rbd.existing ? "existing" : "new"}
          onChange={(which) => change({ existing: which === "existing" })}
          options={[
            ["new", "Create a new image"],
            ["existing", "Use an existing image", "The data is preserved. No other Ceph client may use the image."],
          ]}
        />
      )}
      <TextField label="Pool" {...bind("pool")} required />
      <TextField
        label="Image name"
        {...bind("image")}
        help={!rbd.existing && "Default: the device name."}
        required={rbd.existing}
      />
      {!rbd.existing && size}
      {needsSetup && !administrator && (
        <p>This host does not use Ceph yet. An administrator must create the first RBD device.</p>
      )}
      {needsSetup && administrator && (
        <>
          <TextField
            label="Ceph configuration file"
            {...bind("cephConf")}
            placeholder="/etc/ceph/ceph.conf"
            help="A file on this host that the service can read."
          />
          <TextField label="Ceph user" {...bind("cephUser")} placeholder="admin" />
          <TextField
            label="Ceph key"
            {...bind("cephKey")}
            type="password"
            autoComplete="new-password"
            help="The output of `ceph auth get-key client.USER`. Default: the keyring that the configuration file names."
          />
        </>
      )}
    </>
  );
}
