/** Lines over time. */

import "uplot/dist/uPlot.min.css";
import { useEffect, useRef } from "react";
import uPlot from "uplot";

interface Line {
  label: string;
  color: string;
  /** Null leaves a gap. */
  values: (number | null)[];
}

interface Props {
  title: string;
  /** Seconds since 1970, for each value. */
  times: number[];
  lines: Line[];
  /** How many seconds are shown, whether or not there is a value for all of them. */
  span: number;
  /** A value as people read it. */
  words: (value: number) => string;
  /** The scale goes at least as far. */
  least: number;
  /** Bytes have round numbers of their own. */
  binary?: boolean;
  /** In pixels. */
  height?: number;
}

const TIME = new Intl.DateTimeFormat(undefined, { dateStyle: "short", timeStyle: "short" });
/** 1, 2, 4 … up to a petabyte. */
const POWERS = Array.from({ length: 51 }, (_, power) => 2 ** power);

/** Says the newest values below a chart, until somebody points at others. */
const tellNewest = (chart: uPlot) => {
  const idx = Array.from(chart.data[1] ?? [], (value) => value !== null).lastIndexOf(true);
  if ((chart.cursor.idx ?? undefined) === undefined && idx >= 0) chart.setLegend({ idx });
};

/** A value between two gaps has no line, so it gets a dot. */
function isolated(chart: uPlot, series: number): number[] {
  const has = (index: number) => typeof chart.data[series]?.[index] === "number";
  return [...chart.data[0].keys()].filter((index) => has(index) && !has(index - 1) && !has(index + 1));
}

export function Chart({ title, times, lines, span, words, least, binary = false, height = 220 }: Props) {
  const place = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const wording = useRef(words);
  const data: uPlot.AlignedData = [times, ...lines.map((line) => line.values)];
  const names = lines.map((line) => `${line.label} ${line.color}`).join();
  const latest = useRef(data);
  latest.current = data;
  // biome-ignore lint/correctness/useExhaustiveDependencies: the lines are what `names` says
  useEffect(() => {
    const element = place.current;
    if (!element) return;
    const { fontFamily } = getComputedStyle(element);
    // Asked for at each drawing: somebody may have chosen the dark.
    const stroke = () => getComputedStyle(element).color;
    const grid = { stroke, width: 0.1 };
    const axis = { stroke, font: `12px ${fontFamily}`, grid, ticks: { show: false } };
    const values = { size: 80, values: (_: uPlot, values: number[]) => values.map((value) => wording.current(value)) };
    const chart = new uPlot(
      {
        width: element.clientWidth,
        height,
        series: [
          { value: (_: uPlot, time: number | null) => (time === null ? "" : TIME.format(1000 * time)) },
          ...lines.map(({ label, color }, index) => ({
            label,
            stroke: color,
            fill: index === 0 ? `${color}22` : undefined,
            width: 2,
            points: { show: true, size: 5, fill: color, filter: isolated },
            value: (_: uPlot, value: number | null) => (value === null ? "" : wording.current(value)),
          })),
        ],
        axes: [
          { ...axis, space: 60 },
          { ...axis, ...values, ...(binary && { incrs: POWERS }) },
        ],
        scales: {
          // Not what it is given: of a single point that is wrong by years.
          x: {
            range: () => {
              const last = latest.current[0].at(-1) ?? 0;
              return [last - span, last];
            },
          },
          y: { range: (_, __, most) => [0, Math.max(most * 1.1, least)] },
        },
        hooks: { setData: [tellNewest], setCursor: [tellNewest] },
      },
      latest.current,
      element,
    );
    plot.current = chart;
    tellNewest(chart);
    const resized = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height }));
    resized.observe(element);
    const dressed = new MutationObserver(() => chart.redraw());
    dressed.observe(document.documentElement, { attributeFilter: ["class"] });
    return () => {
      resized.disconnect();
      dressed.disconnect();
      chart.destroy();
      plot.current = null;
    };
  }, [names, span, least, binary, height]);
  useEffect(() => plot.current?.setData(latest.current));
  const summary = lines.map(({ label, values }) => {
    const known = values.filter((value) => value !== null);
    return `${label}: latest ${words(known.at(-1) ?? 0)}, peak ${words(Math.max(0, ...known))}.`;
  });
  return <div ref={place} className="chart" role="img" aria-label={title} aria-description={summary.join(" ")} />;
}
