/** All events that are kept. */

import { Alert, Button, FormSelect, FormSelectOption, ToolbarItem } from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { client, type Schemas, target } from "../api/client";
import { answerOf } from "../parts/act";
import { CheckField } from "../parts/fields";
import { eventColumns } from "../parts/happened";
import { type Column, Listing } from "../parts/listing";
import { save } from "../parts/save";
import { useSite } from "../parts/site";
import { Answered } from "../parts/trouble";
import { View } from "../parts/view";

const SHOWN = 1000;

type Row = Schemas["Event"] & { host?: string };

/** The events of this service or of the whole site, oldest first, and why those of some hosts are missing. */
async function load(
  isSite: boolean,
  query: { severity_min: Schemas["Severity"]; changes: boolean; limit: number },
): Promise<{ rows: Row[]; errors: string[] }> {
  if (!isSite) return { rows: await answerOf(client.GET("/api/v1/events", { params: { query } })), errors: [] };
  const hosts = await answerOf(client.GET("/api/v1/site/events", { params: { query } }));
  const rows = hosts.flatMap(({ host, events }) => events.map((event) => ({ ...event, host })));
  rows.sort((a, b) => Date.parse(a.time) - Date.parse(b.time));
  return { rows: rows.slice(-SHOWN), errors: hosts.flatMap(({ error }) => error ?? []) };
}

const [time, ...rest] = eventColumns;
const SITE_COLUMNS: Column<Row>[] = [
  ...(time ? [{ ...time, by: (event: Row) => Date.parse(event.time) }] : []),
  { title: "Host", by: (event) => event.host ?? "", cell: (event) => event.host },
  ...rest,
];

export default function Events() {
  const [least, setLeast] = useState<Schemas["Severity"]>("info");
  const [changes, setChanges] = useState(false);
  const query = { severity_min: least, changes, limit: SHOWN };
  const isSite = Boolean(useSite().data?.name) && !target;
  const events = useQuery({
    queryKey: ["events", isSite, query],
    queryFn: () => load(isSite, query),
    refetchInterval: isSite && 10_000,
  });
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
      isDisabled={!events.data?.rows.length}
      onClick={() => save("events.json", JSON.stringify(events.data?.rows, null, 2))}
    >
      Download JSON
    </Button>
  );
  return (
    <View title="Events" about={`The latest ${SHOWN} events, newest first.`} actions={download}>
      <Answered of={events}>
        {({ rows, errors }) => (
          <>
            {errors.map((error) => (
              <Alert key={error} isInline variant="warning" title={error} />
            ))}
            <Listing<Row>
              label="events"
              rows={[...rows].reverse()}
              keyOf={(event) => `${event.host}:${event.id}`}
              columns={[
                ...(isSite ? SITE_COLUMNS : eventColumns),
                { title: "Code", by: (event) => event.code, cell: (event) => event.code },
              ]}
              tools={choice}
              empty="No events match the filters."
            />
          </>
        )}
      </Answered>
    </View>
  );
}
