/** The dialog that edits a device. */

import { useState } from "react";
import { client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { useEdit } from "../../parts/edit";
import { CheckField, ChoiceField, TextField } from "../../parts/fields";
import { SpaceNote, useDeviceSpace } from "../../parts/space";
import { caches, LimitField, owners } from "../../parts/storage";
import { Theirs } from "../../parts/theirs";
import { bytes, sizeOf } from "../../parts/words";

type Device = Schemas["DeviceView"];

export function Change({ device, onClose }: { device: Device; onClose: () => void }) {
  const grows = device.kind === "image" || device.kind === "ram" || device.kind === "rbd";
  const settable = (device: Device) => ({
    cache: device.cache,
    cache_limit: device.cache_limit,
    asynchronous: device.asynchronous,
    removable: device.removable,
    reservations_by: device.reservations_by ?? "port",
    spc3: device.spc3 ?? false,
    space_threshold: device.space_threshold ?? 0,
    ...("size" in device && { size: device.size }),
  });
  const [values, setValues] = useState(settable(device));
  const [size, setSize] = useState("size" in device ? bytes(device.size) : "");
  const [touched, setTouched] = useState(false);
  const wanted = touched ? sizeOf(size) : values.size;
  const wrong = touched && wanted === undefined && "Enter a size, such as 20 GiB.";
  const [limit, setLimit] = useState<string>();
  const wantedLimit = limit === undefined ? values.cache_limit : sizeOf(limit);
  const wrongLimit = limit !== undefined && wantedLimit === undefined && "Enter a size, such as 512 MiB.";
  const limitNow = device.live?.dirty_limit ?? 0;
  const [threshold, setThreshold] = useState(values.space_threshold ? bytes(values.space_threshold) : "");
  const wantedThreshold = threshold.trim() ? sizeOf(threshold) : 0;
  const wrongThreshold = wantedThreshold === undefined && "Enter a size, such as 50 GiB.";
  const { fileSystem } = useDeviceSpace(device.name);
  const path = { device: device.name };
  const edit = useEdit({
    was: device,
    of: settable,
    read: () => client.GET("/api/v1/devices/{device}", { params: { path } }),
    save: (headers) => {
      // What was not touched stays to the byte: it is shown rounded.
      const same = threshold === (values.space_threshold ? bytes(values.space_threshold) : "");
      const space_threshold = same ? values.space_threshold : wantedThreshold;
      const body = { ...values, space_threshold, cache_limit: wantedLimit, size: touched ? wanted : undefined };
      return answerOf(client.PATCH("/api/v1/devices/{device}", { params: { path }, body, headers }));
    },
  });
  return (
    <FormDialog
      title={`Edit device ${device.name}`}
      save="Save"
      wrong={Boolean(wrong || wrongLimit || wrongThreshold)}
      onSave={edit.submit}
      onClose={onClose}
    >
      {grows && (
        <TextField
          label="Size"
          value={size}
          onChange={(size) => {
            setSize(size);
            setTouched(true);
          }}
          help="A device can be expanded while it is in use. It cannot be shrunk."
          wrong={wrong}
        />
      )}
      {device.kind === "image" && fileSystem && (
        <SpaceNote
          space={fileSystem}
          added={(wanted ?? 0) - device.size}
          thick={device.provisioning === "preallocated"}
        />
      )}
      {device.kind !== "iso" && device.kind !== "rbd" && (
        <ChoiceField
          label="Cache mode"
          value={values.cache}
          onChange={(cache) => setValues({ ...values, cache })}
          options={caches}
        />
      )}
      {values.cache === "write-back" && limitNow > 0 && (
        <LimitField value={limit ?? bytes(limitNow)} onChange={setLimit} wrong={wrongLimit} />
      )}
      <CheckField
        label="Asynchronous I/O"
        value={values.asynchronous}
        onChange={(asynchronous) => setValues({ ...values, asynchronous })}
      />
      {device.kind !== "iso" && (
        <CheckField
          label="Removable"
          help="Initiators and operators can eject the medium."
          value={values.removable}
          onChange={(removable) => setValues({ ...values, removable })}
        />
      )}
      <ChoiceField
        label="Reservation owner"
        value={values.reservations_by}
        onChange={(reservations_by) => setValues({ ...values, reservations_by })}
        options={owners}
      />
      {device.kind === "image" && (
        <TextField
          label="Low-space warning threshold"
          value={threshold}
          onChange={setThreshold}
          placeholder="Disabled"
          help="Warn initiators and log an event when the image's file system has less free space than this."
          wrong={wrongThreshold}
        />
      )}
      <CheckField
        label="SPC-3 compatibility"
        help="Report SPC-3 instead of SPC-4, for older initiators."
        value={values.spc3}
        onChange={(spc3) => setValues({ ...values, spc3 })}
      />
      <Theirs values={edit.theirs} />
    </FormDialog>
  );
}
