/** Graphs of the CPU, memory, network and I/O history of this host or of a VM. */

import {
  Alert,
  Card,
  CardBody,
  CardTitle,
  Flex,
  Skeleton,
  Title,
  ToggleGroup,
  ToggleGroupItem,
} from "@patternfly/react-core";
import { keepPreviousData, type UseQueryResult } from "@tanstack/react-query";
import { lazy, Suspense, useState } from "react";
import { api, type Schemas } from "../api/client";
import { type Metric, timesOf, valuesOf } from "./series";
import { Answered } from "./trouble";
import { bytes } from "./words";

const Chart = lazy(() => import("./chart").then(({ Chart }) => ({ default: Chart })));

type Range = Schemas["UsageRange"];
type History = Schemas["UsageHistory"];

const RANGES: [Range, string][] = [
  ["hour", "Hour"],
  ["day", "Day"],
  ["week", "Week"],
  ["month", "30 days"],
];
const REFRESH = { refetchInterval: 7500, placeholderData: keepPreviousData };

interface Graph {
  title: string;
  /** Metrics by their label. */
  metrics: Record<string, Metric>;
  words: (value: number) => string;
  least: number;
  binary?: boolean;
}

const decimal = (value: number) => String(Number(value.toFixed(1)));
const PERCENT = { words: (value: number) => `${decimal(value)}%`, least: 10 };
const SIZE = { words: bytes, least: 1 << 20, binary: true };
const RATE = { words: (value: number) => `${bytes(Math.round(value))}/s`, least: 1 << 16, binary: true };

const IO: Graph[] = [
  { title: "Network traffic", ...RATE, metrics: { Received: "network_received", Sent: "network_sent" } },
  { title: "Disk I/O", ...RATE, metrics: { Read: "disk_read", Write: "disk_written" } },
];
const HOST: Graph[] = [
  { title: "CPU usage", ...PERCENT, metrics: { Busy: "cpu", "I/O wait": "io_wait" } },
  { title: "Memory usage", ...SIZE, metrics: { Used: "memory_used", Total: "memory_total" } },
  ...IO,
];
const SAN: Graph[] = [
  ...HOST,
  { title: "iSCSI throughput", ...RATE, metrics: { Read: "iscsi_read", Write: "iscsi_written" } },
  { title: "iSCSI IOPS", words: decimal, least: 10, metrics: { Read: "iscsi_read_iops", Write: "iscsi_write_iops" } },
];
const VM: Graph[] = [
  { title: "CPU usage", ...PERCENT, metrics: { Busy: "cpu" } },
  { title: "Memory usage", ...SIZE, metrics: { Resident: "memory_used", Assigned: "memory_total" } },
  ...IO,
];

export function HostUsage({ name, iscsi }: { name: string; iscsi: boolean }) {
  const [range, setRange] = useState<Range>("hour");
  const history = api.useQuery("get", "/api/v1/host/history", { params: { query: { range } } }, REFRESH);
  return <Usage name={name} history={history} graphs={iscsi ? SAN : HOST} range={range} onRange={setRange} />;
}

export function VmUsage({ name }: { name: string }) {
  const [range, setRange] = useState<Range>("hour");
  const params = { path: { role: name }, query: { range } };
  const history = api.useQuery("get", "/api/v1/cluster/machines/{role}/history", { params }, REFRESH);
  return <Usage name={name} history={history} graphs={VM} range={range} onRange={setRange} />;
}

interface Props {
  name: string;
  history: UseQueryResult<History, unknown>;
  graphs: Graph[];
  range: Range;
  onRange: (range: Range) => void;
}

function Usage({ name, history, graphs, range, onRange }: Props) {
  const missing = history.data?.missing_nodes?.join(", ");
  return (
    <Card>
      <CardTitle>
        <Flex justifyContent={{ default: "justifyContentSpaceBetween" }}>
          <h2>{`Resource usage of ${name}`}</h2>
          <ToggleGroup aria-label="Time range" isCompact>
            {RANGES.map(([value, text]) => (
              <ToggleGroupItem key={value} text={text} isSelected={value === range} onChange={() => onRange(value)} />
            ))}
          </ToggleGroup>
        </Flex>
      </CardTitle>
      <CardBody>
        {missing && (
          <Alert
            isInline
            isPlain
            className="full"
            variant="info"
            title={`History recorded on ${missing} is not available`}
          />
        )}
        <Suspense fallback={<Skeleton height="8rem" screenreaderText="Loading" />}>
          <Answered of={history}>{(history) => <Graphs history={history} graphs={graphs} />}</Answered>
        </Suspense>
      </CardBody>
    </Card>
  );
}

function Graphs({ history, graphs }: { history: History; graphs: Graph[] }) {
  if (!history.points.length) return <p>There are no measurements in this period.</p>;
  const times = timesOf(history);
  // A host or VM that has just started would fill only a sliver of the hour.
  const recorded = history.end - (history.points[0]?.time ?? history.start);
  const span = history.step < 60 ? 300 * Math.max(1, Math.ceil(recorded / 300)) : history.end - history.start;
  return (
    <div className="graphs">
      {graphs.map(({ metrics, ...graph }) => {
        const lines = Object.entries(metrics).map(([label, metric], index) => ({
          label,
          color: index ? "#f5921b" : "#4394e5",
          values: valuesOf(history, metric),
        }));
        return (
          <div key={graph.title}>
            <Title headingLevel="h3" size="md">
              {graph.title}
            </Title>
            <Chart {...graph} times={times} lines={lines} span={span} height={170} />
          </div>
        );
      })}
    </div>
  );
}
