/** What goes over the devices: now, in the last hour, and in the last day. */

import {
  Card,
  CardBody,
  CardTitle,
  FormSelect,
  FormSelectOption,
  Grid,
  GridItem,
  ToggleGroup,
  ToggleGroupItem,
} from "@patternfly/react-core";
import { lazy, useState } from "react";
import { api, type Schemas } from "../api/client";
import { Listing } from "../parts/listing";
import { Answered, Nothing } from "../parts/trouble";
import { View } from "../parts/view";
import { bytes, hitsOf } from "../parts/words";

const Chart = lazy(() => import("../parts/chart").then(({ Chart }) => ({ default: Chart })));

const READ = "#4394e5";
const WRITTEN = "#f5921b";

type Rates = Schemas["Rates"];

export default function Performance() {
  const [device, setDevice] = useState("");
  const [day, setDay] = useState(false);
  const query = { day, ...(device && { device }) };
  const devices = api.useQuery("get", "/api/v1/devices", {}, { refetchInterval: 5000 });
  const figures = api.useQuery("get", "/api/v1/performance", { params: { query } }, { refetchInterval: 5000 });
  const now = api.useQuery("get", "/api/v1/performance/devices", {}, { refetchInterval: 5000 });
  const dirty = new Map(
    devices.data?.map(({ name, live }) => [name, live?.cache === "write-back" ? live.dirty : undefined] as const),
  );
  const choice = (
    <>
      <FormSelect aria-label="Device" value={device} onChange={(_, device) => setDevice(device)}>
        <FormSelectOption value="" label="All devices" />
        {devices.data?.map(({ name }) => (
          <FormSelectOption key={name} value={name} label={name} />
        ))}
      </FormSelect>
      <ToggleGroup aria-label="Time range">
        <ToggleGroupItem text="Last hour" isSelected={!day} onChange={() => setDay(false)} />
        <ToggleGroupItem text="Last 24 hours" isSelected={day} onChange={() => setDay(true)} />
      </ToggleGroup>
    </>
  );
  return (
    <View
      title="Performance"
      about="I/O of each device for up to 24 hours since the service started. The dashboard has 30 days of totals."
      actions={choice}
    >
      <Grid hasGutter>
        <Answered of={figures}>{(figures) => <Charts figures={figures} device={device} />}</Answered>
        <GridItem>
          <Card>
            <CardTitle component="h2">Current activity</CardTitle>
            <CardBody>
              <Answered of={now}>
                {(now) => (
                  <Listing
                    label="active devices"
                    rows={Object.entries(now)}
                    keyOf={([name]) => name}
                    columns={[
                      { title: "Device", by: ([name]) => name, cell: ([name]) => name },
                      {
                        title: "Read IOPS",
                        by: ([, rates]) => rates.reads,
                        cell: ([, rates]) => rates.reads.toFixed(0),
                      },
                      {
                        title: "Write IOPS",
                        by: ([, rates]) => rates.writes,
                        cell: ([, rates]) => rates.writes.toFixed(0),
                      },
                      {
                        title: "Read rate",
                        by: ([, rates]) => rates.bytes_read,
                        cell: ([, rates]) => `${bytes(rates.bytes_read)}/s`,
                      },
                      {
                        title: "Write rate",
                        by: ([, rates]) => rates.bytes_written,
                        cell: ([, rates]) => `${bytes(rates.bytes_written)}/s`,
                      },
                      {
                        title: "Latency",
                        by: ([, rates]) => rates.latency,
                        cell: ([, rates]) => `${rates.latency.toFixed(2)} ms`,
                      },
                      {
                        title: "Cache hits",
                        cell: ([, rates]) => hitsOf(rates.cache_hits, rates.cache_misses),
                      },
                      {
                        title: "Dirty data",
                        by: ([name]) => dirty.get(name) ?? 0,
                        cell: ([name]) => {
                          const waiting = dirty.get(name);
                          return waiting === undefined ? "" : bytes(waiting);
                        },
                      },
                    ]}
                    empty="There has been no I/O since the service started."
                  />
                )}
              </Answered>
            </CardBody>
          </Card>
        </GridItem>
      </Grid>
    </View>
  );
}

function Charts({ figures: { points, step, end }, device }: { figures: Schemas["Performance"]; device: string }) {
  if (!points.length) {
    return (
      <GridItem>
        <Nothing title="No data yet">
          {device && step < 60
            ? `There has been no I/O on ${device} since the service started.`
            : `The first measurements appear ${step < 60 ? "within 30 seconds" : "after 10 minutes"}.`}
        </Nothing>
      </GridItem>
    );
  }
  const last = Date.parse(end) / 1000;
  const times = points.map((_, index) => last - (points.length - 1 - index) * step);
  const line = (label: string, color: string, of: (rates: Rates) => number) => ({
    label,
    color,
    values: points.map(of),
  });
  const charts = [
    {
      title: "Throughput",
      least: 1 << 20,
      binary: true,
      words: (value: number) => `${bytes(value)}/s`,
      lines: [line("Read", READ, (rates) => rates.bytes_read), line("Write", WRITTEN, (rates) => rates.bytes_written)],
    },
    {
      title: "IOPS",
      least: 10,
      words: (value: number) => value.toFixed(0),
      lines: [line("Read", READ, (rates) => rates.reads), line("Write", WRITTEN, (rates) => rates.writes)],
    },
    {
      title: "Latency",
      least: 1,
      words: (value: number) => `${value.toFixed(2)} ms`,
      lines: [line("Average", READ, (rates) => rates.latency)],
    },
  ];
  return charts.map((chart) => (
    <GridItem key={chart.title} xl={4} md={6}>
      <Card isFullHeight>
        <CardTitle component="h2">{chart.title}</CardTitle>
        <CardBody>
          <Chart times={times} span={step < 60 ? 3600 : 86400} {...chart} />
        </CardBody>
      </Card>
    </GridItem>
  ));
}
