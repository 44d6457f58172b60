/** The dialog that creates a pool in a site. */

import { useQuery } from "@tanstack/react-query";
import { client, requestTo } from "../../api/client";
import { answerOf } from "../../parts/act";
import { CheckField, ChoiceField, SelectField, TextField } from "../../parts/fields";
import { optionsOf, useForm } from "../../parts/form";
import { NFS_SYNC, useDiskFields } from "../../parts/mount-source";
import type { Service } from "../../parts/site";
import { followed } from "../../parts/task";
import { Answered } from "../../parts/trouble";
import { type Closable, Workflow } from "../../parts/workflow";
import { hasLogin, hasLun, LoginFields, LunFields, loginOf, lunOf, useArrayLun } from "../cluster/array";

export function AddPool({ services, onClose }: Closable & { services: Service[] }) {
  const hosts = services.filter(({ role, floating }) => role === "san" && !floating).map(({ host }) => host);
  const separate = hosts.find((host) => !services.some((one) => one.host === host && one.role === "node"));
  const { values, bind } = useForm({
    name: "",
    type: "directory" as "directory" | "disk" | "nfs" | "array",
    path: "",
    share: "",
    sync: false,
    address: "",
    host: separate ?? hosts[0] ?? "",
  });
  const lun = useArrayLun();
  const { host, type } = values;
  const [name, share, address] = [values.name.trim(), values.share.trim(), values.address.trim()];
  const Request = requestTo(`${host}/san`);
  const unused = useQuery({
    queryKey: ["unused disks", host],
    queryFn: () => answerOf(client.GET("/api/v1/host/mounts", { Request })),
    enabled: type === "disk",
    staleTime: "static",
    gcTime: 0,
  });
  const disk = useDiskFields(unused.data?.disks ?? [], host);
  const isExport = /^nfs:\/\/.|^[^/\\]+:\/(?!\/)/.test(share);
  const source =
    type === "disk" ? disk.source : type === "nfs" && isExport && values.sync && { share: { address: share } };
  // Other pools and backups can be in the same export.
  const subdirectory = type === "nfs" ? `/pool-${name}` : "";
  const path = type === "directory" ? values.path.trim() : source && `/srv/sanctum/${name}${subdirectory}`;
  const send = async () => {
    if (type === "array") {
      const body = { name, address, disk: { ...lunOf(lun.values), ...loginOf(lun.values) } };
      return client.POST("/api/v1/site/array-pools", { body });
    }
    if (source) {
      const task = await answerOf(client.POST("/api/v1/host/mounts", { body: { name, source }, Request }));
      await followed(task, () => {}, { Request });
    }
    return client.POST("/api/v1/site/pools", { body: { name, path: path || "", host, nfs_sync: values.sync } });
  };
  const isTaken = services.some(({ pools }) => pools.includes(name));
  const isComplete = type === "array" ? address && hasLun(lun.values) && hasLogin(lun.values) : host && path;
  return (
    <Workflow
      title="Create pool"
      about="The cluster creates the disks of VMs in a pool. Unless the pool is on an array, they are unavailable while its host is down."
      wrong={!name || isTaken || !isComplete}
      send={send}
      onClose={onClose}
    >
      <TextField label="Name" {...bind("name")} wrong={isTaken && "A pool has this name."} required />
      <ChoiceField
        label="Storage"
        {...bind("type")}
        options={[
          ["directory", "A directory"],
          ["disk", "An unused disk"],
          ["nfs", "An NFS export"],
          ["array", "A blank LUN of an iSCSI array"],
        ]}
      />
      {type !== "array" && (
        <SelectField
          label="Host"
          {...bind("host")}
          options={optionsOf(hosts)}
          wrong={!hosts.length && "The site has no SAN."}
        />
      )}
      {type === "directory" && (
        <TextField
          label="Directory"
          {...bind("path")}
          placeholder="/srv/pool"
          help="A new or empty directory."
          required
        />
      )}
      {type === "disk" && <Answered of={unused}>{() => disk.fields}</Answered>}
      {type === "nfs" && (
        <TextField
          label="Export"
          {...bind("share")}
          placeholder="nas:/volume1/vms"
          wrong={Boolean(share) && !isExport && "Enter an NFS export as HOST:/PATH."}
          help="It needs NFS 4.1 and `all_squash`."
          required
        />
      )}
      {(type === "nfs" || type === "directory") && <CheckField {...NFS_SYNC} {...bind("sync")} />}
      {type === "array" && (
        <>
          <LoginFields form={lun} />
          <LunFields form={lun} />
          <TextField
            label="Pool address"
            {...bind("address")}
            placeholder="10.0.2.60"
            help="A free IP address in a storage network. It moves with the pool."
            required
          />
        </>
      )}
    </Workflow>
  );
}
