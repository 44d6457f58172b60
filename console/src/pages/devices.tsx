/** What backs LUNs: image files, disks, memory. */

import { Button } from "@patternfly/react-core";
import { useState } from "react";
import { Link, Route, Switch } from "wouter";
import { api, client, type Schemas } from "../api/client";
import { once } from "../parts/act";
import { Details } from "../parts/details";
import { Ask, FormDialog, type Question } from "../parts/dialog";
import { TextField } from "../parts/fields";
import { labelOf } from "../parts/labels";
import { Listing } from "../parts/listing";
import { useMay } from "../parts/session";
import { useCapacity } from "../parts/space";
import {
  CacheFields,
  deviceOf,
  hasCacheMode,
  KindFields,
  OptionFields,
  PlaceFields,
  storageAtFirst,
  TypeFields,
  wrongPlace,
} from "../parts/storage";
import { followed, type Task, TaskProgress } from "../parts/task";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes } from "../parts/words";
import { useActions } from "./devices/actions";
import { Change } from "./devices/change";
import { DevicePage, LunOf, notesOf, State } from "./devices/device";

type Device = Schemas["DeviceView"];

const typeOf = (device: Device) => `${labelOf(device.kind)}${device.encryption ? ", encrypted" : ""}`;

export default function Devices() {
  return (
    <Switch>
      <Route path="/:name">{({ name }) => <DevicePage name={decodeURIComponent(name ?? "")} />}</Route>
      <Route>
        <All />
      </Route>
    </Switch>
  );
}

function All() {
  const devices = api.useQuery("get", "/api/v1/devices", {}, { refetchInterval: 5000 });
  const spaces = new Map(useCapacity().data?.devices.map((space) => [space.name, space] as const));
  const operator = useMay("operator");
  const [adding, setAdding] = useState(false);
  const [changing, setChanging] = useState<Device>();
  const [question, setQuestion] = useState<Question>();
  const act = useActions(setChanging, setQuestion);
  return (
    <View
      title="Devices"
      about="A device is the storage behind a LUN: an image file, a physical disk, a Ceph RBD image, a RAM disk or an ISO image."
      actions={operator && <Button onClick={() => setAdding(true)}>Create device</Button>}
    >
      <Answered of={devices}>
        {(devices) => (
          <Listing
            label="devices"
            rows={devices}
            keyOf={(device) => device.name}
            columns={[
              {
                title: "Name",
                by: (device) => device.name,
                cell: ({ name }) => <Link href={`/${encodeURIComponent(name)}`}>{name}</Link>,
              },
              { title: "Type", by: (device) => device.kind, cell: typeOf },
              {
                title: "Size",
                by: (device) => device.live?.size ?? 0,
                cell: (device) => <Size device={device} space={spaces.get(device.name)} />,
              },
              {
                title: "Status",
                by: (device) => device.live?.state ?? "",
                cell: (device) => (
                  <>
                    <State device={device} />
                    <Details lines={notesOf(device)} />
                  </>
                ),
              },
              { title: "Cache", by: (device) => device.cache, cell: (device) => labelOf(device.cache) },
              {
                title: "Mapped as",
                by: (device) => device.lun?.target ?? "",
                cell: (device) => <LunOf device={device} short />,
              },
              {
                title: "Reserved by",
                cell: (device) => <span className="details">{device.live?.reservations.holder}</span>,
              },
            ]}
            actions={(device) => (operator ? act(device) : [])}
            empty="Create a device here, or create a target together with its device on the Targets page."
          />
        )}
      </Answered>
      {adding && <Add onClose={() => setAdding(false)} />}
      {changing && <Change device={changing} onClose={() => setChanging(undefined)} />}
      {question && <Ask question={question} onClose={() => setQuestion(undefined)} />}
    </View>
  );
}

const Size = ({ device, space }: { device: Device; space?: Schemas["DeviceSpace"] }) => (
  <div className="whole">
    {bytes(device.live?.size ?? 0)}
    {space && <p className="subtle">{`${bytes(space.used)} used`}</p>}
    {space && <p className="subtle">{`${bytes(space.free)} free`}</p>}
  </div>
);

function Add({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState("");
  const [storage, setStorage] = useState(storageAtFirst);
  const [task, setTask] = useState<Task>();
  const fields = { storage, change: (to: Partial<typeof storage>) => setStorage((storage) => ({ ...storage, ...to })) };
  const wrong = wrongPlace(storage);
  const wrongName = /[/\s]|^\./.test(name) && "The name cannot contain spaces or slashes, or start with a dot.";
  const save = async () => {
    const begun = await once((headers) => client.POST("/api/v1/devices", { body: deviceOf(name, storage), headers }));
    await followed(begun, setTask);
  };
  return (
    <FormDialog
      title="Create device"
      save="Create device"
      wrong={!name || Boolean(wrongName || wrong.path || wrong.size || wrong.cacheLimit)}
      onSave={save}
      onClose={onClose}
    >
      <TextField label="Name" value={name} onChange={setName} wrong={wrongName} required />
      <TypeFields {...fields} />
      {storage.type === "disk" && <KindFields {...fields} />}
      <PlaceFields {...fields} />
      <OptionFields {...fields} />
      {hasCacheMode(storage) && <CacheFields {...fields} />}
      {task && <TaskProgress task={task} />}
    </FormDialog>
  );
}
