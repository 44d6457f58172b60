/** A list that can be searched, sorted and leafed through. */

import { Pagination, SearchInput, Toolbar, ToolbarContent, ToolbarItem } from "@patternfly/react-core";
import { ActionsColumn, type IAction, Table, Tbody, Td, Th, Thead, Tr } from "@patternfly/react-table";
import { type ReactNode, useState } from "react";
import { Nothing } from "./trouble";

/** Rows on a page. */
const PAGE = 50;
/** So many rows are found at a glance. */
const SEARCHED = 10;

export interface Column<T> {
  title: string;
  cell: (row: T) => ReactNode;
  /** What it is sorted by; a column without it is not sorted. */
  by?: (row: T) => string | number;
}

interface Props<T> {
  /** What it is a list of, for who does not see it. */
  label: string;
  rows: T[];
  columns: Column<T>[];
  keyOf: (row: T) => string | number;
  /** What can be done with a row. */
  actions?: (row: T) => IAction[];
  /** Said where there is nothing. */
  empty: ReactNode;
  /** More beside the search field. */
  tools?: ReactNode;
}

/** All words that a row has to offer; names of its fields are none. */
function wordsOf(row: unknown): string {
  if (typeof row === "object" && row !== null) return Object.values(row).map(wordsOf).join("\n");
  return String(row ?? "").toLowerCase();
}

export function Listing<T>({ label, rows, columns, keyOf, actions, empty, tools }: Props<T>) {
  const [search, setSearch] = useState("");
  const [sort, setSort] = useState<{ index: number; direction: "asc" | "desc" }>();
  const [page, setPage] = useState(1);
  const wanted = search.trim().toLowerCase();
  const found = wanted ? rows.filter((row) => wordsOf(row).includes(wanted)) : [...rows];
  const by = sort && columns[sort.index]?.by;
  if (by) {
    const order = sort.direction === "asc" ? 1 : -1;
    found.sort((a, b) => order * compare(by(a), by(b)));
  }
  const first = Math.min(page - 1, Math.floor(Math.max(found.length - 1, 0) / PAGE)) * PAGE;
  const shown = found.slice(first, first + PAGE);
  if (rows.length === 0 && !tools) return <Nothing title={`No ${label}`}>{empty}</Nothing>;
  return (
    <>
      {(rows.length > SEARCHED || search || tools) && (
        <Toolbar>
          <ToolbarContent>
            <ToolbarItem>
              <SearchInput
                aria-label={`Search ${label}`}
                placeholder="Search"
                value={search}
                onChange={(_, value) => {
                  setSearch(value);
                  setPage(1);
                }}
                onClear={() => setSearch("")}
              />
            </ToolbarItem>
            {tools}
            {found.length > PAGE && (
              <ToolbarItem align={{ default: "alignEnd" }}>
                <Pagination
                  isCompact
                  itemCount={found.length}
                  perPage={PAGE}
                  page={first / PAGE + 1}
                  perPageOptions={[]}
                  onSetPage={(_, page) => setPage(page)}
                />
              </ToolbarItem>
            )}
          </ToolbarContent>
        </Toolbar>
      )}
      {found.length === 0 ? (
        <Nothing title={rows.length ? "No results" : `No ${label}`}>
          {rows.length ? "No rows match the search." : empty}
        </Nothing>
      ) : (
        <Table aria-label={label} variant="compact">
          <Thead>
            <Tr>
              {columns.map((column, index) => (
                <Th
                  key={column.title}
                  modifier={column.by ? "nowrap" : "wrap"}
                  sort={
                    column.by && {
                      columnIndex: index,
                      sortBy: sort ?? {},
                      onSort: (_, index, direction) => setSort({ index, direction }),
                    }
                  }
                >
                  {column.title}
                </Th>
              ))}
              {actions && <Th screenReaderText="Actions" />}
            </Tr>
          </Thead>
          <Tbody>
            {shown.map((row) => {
              const items = actions?.(row) ?? [];
              return (
                <Tr key={keyOf(row)}>
                  {columns.map((column) => (
                    <Td key={column.title} dataLabel={column.title}>
                      {column.cell(row)}
                    </Td>
                  ))}
                  {actions && <Td isActionCell>{items.length > 0 && <ActionsColumn items={items} />}</Td>}
                </Tr>
              );
            })}
          </Tbody>
        </Table>
      )}
    </>
  );
}

function compare(a: string | number, b: string | number): number {
  if (typeof a === "number" && typeof b === "number") return a - b;
  return String(a).localeCompare(String(b), undefined, { numeric: true });
}
