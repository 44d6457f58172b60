/** All events that are kept. */

import { Button, FormSelect, FormSelectOption, ToolbarItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, type Schemas } from "../api/client";
import { CheckField } from "../parts/fields";
import { eventColumns } from "../parts/happened";
import { Listing } from "../parts/listing";
import { save } from "../parts/save";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";

const SHOWN = 1000;

export default function Events() {
  const [least, setLeast] = useState<Schemas["Severity"]>("info");
  const [changes, setChanges] = useState(false);
  const query = { severity_min: least, changes, limit: SHOWN };
  const events = api.useQuery("get", "/api/v1/events", { params: { query } });
  const choice = (
    <>
      <ToolbarItem alignSelf="center">
        <CheckField label="User actions only" value={changes} onChange={setChanges} />
      </ToolbarItem>
      <ToolbarItem>
        <FormSelect aria-label="Severity" value={least} onChange={(_, value) => setLeast(value as Schemas["Severity"])}>
          <FormSelectOption value="info" label="All severities" />
          <FormSelectOption value="warning" label="Warning and above" />
          <FormSelectOption value="error" label="Error and above" />
        </FormSelect>
      </ToolbarItem>
    </>
  );
  const download = (
    <Button
      variant="secondary"
      isDisabled={!events.data?.length}
      onClick={() => save("events.json", JSON.stringify(events.data, null, 2))}
    >
      Download JSON
    </Button>
  );
  return (
    <View title="Events" about={`The latest ${SHOWN} events, newest first.`} actions={download}>
      <Answered of={events}>
        {(events) => (
          <Listing
            label="events"
            rows={[...events].reverse()}
            keyOf={(event) => event.id}
            columns={[...eventColumns, { title: "Code", by: (event) => event.code, cell: (event) => event.code }]}
            tools={choice}
            empty="No events match the filters."
          />
        )}
      </Answered>
    </View>
  );
}
