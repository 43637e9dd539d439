// A table with sortable columns that scrolls sideways on narrow screens.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { number } from "../format";

const PAGE = 100;

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ComponentChildren;
  /** Makes the column sortable. */
  sort?: (row: Row) => number | string | null | undefined;
  /** `number` aligns right, `text` wraps, and `narrow` takes no spare width. */
  kind?: "number" | "text" | "narrow";
  hint?: string;
}

/** A sortable column of numbers. */
export function numberColumn<Row>(
  title: string,
  value: (row: Row) => number | null | undefined,
  format: (value: number | null | undefined) => ComponentChildren = number,
  hint?: string,
): Column<Row> {
  return { title, cell: (row) => format(value(row)), sort: value, kind: "number", hint };
}

function compare(a: number | string | null | undefined, b: typeof a): number {
  if (typeof a === "string" || typeof b === "string") {
    return String(a ?? "").localeCompare(String(b ?? ""), undefined, { numeric: true });
  }
  return (a ?? -Number.MAX_VALUE) - (b ?? -Number.MAX_VALUE);
}

interface TableProps<Row> {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  rowKey?: (row: Row) => string | number;
  /** Limits the height, and keeps the header in view. */
  bounded?: boolean;
}

export function Table<Row>({ label, columns, rows, rowKey, bounded }: TableProps<Row>) {
  const [order, setOrder] = useState<{ title: string; sign: number } | null>(null);
  const [limit, setLimit] = useState(PAGE);
  const by = columns.find((column) => column.title === order?.title)?.sort;
  const sorted = by && order ? rows.toSorted((a, b) => order.sign * compare(by(a), by(b))) : rows;

  const header = ({ title, kind, hint, sort }: Column<Row>, position: number) => {
    const sign = order?.title === title ? order.sign : 0;
    const first = kind === "number" ? -1 : 1;
    const cycle = () => setOrder(sign === -first ? null : { title, sign: sign ? -sign : first });
    const direction = sign > 0 ? "ascending" : "descending";
    return (
      <th key={position} scope="col" class={kind} title={hint} aria-sort={sign ? direction : undefined}>
        {sort ? (
          <button type="button" onClick={cycle}>
            {title}
          </button>
        ) : (
          title
        )}
      </th>
    );
  };

  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users scroll the table by focusing it
    <div class={bounded ? "table bounded" : "table"} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>{columns.map(header)}</tr>
        </thead>
        <tbody>
          {sorted.slice(0, limit).map((row, index) => (
            <tr key={rowKey ? rowKey(row) : index}>
              {columns.map((column, position) => (
                <td key={position} class={column.kind}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > limit && (
        <button type="button" class="more" onClick={() => setLimit(limit * 2)}>
          Show more ({number(rows.length - limit)} hidden)
        </button>
      )}
    </div>
  );
}
