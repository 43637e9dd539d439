// Table columns for the values of tuples.

import type { Json } from "../../api/types";
import type { Column } from "../../components/table";
import { valueText } from "../../format";

/** Longer values are cut, so that a large tuple cannot stall the page. */
const LONGEST = 500;

export function Value({ value }: { value: Json | undefined }) {
  const text = valueText(value);
  if (value === null || value === undefined) return <i class="muted">null</i>;
  return <span class="value">{text.length > LONGEST ? `${text.slice(0, LONGEST)}…` : text}</span>;
}

/** Returns a sortable column for each field. Fields that hold numbers align right. */
export function valueColumns<Row>(fields: string[], rows: Row[], values: (row: Row) => Json[]): Column<Row>[] {
  return fields.map((title, index) => ({
    title,
    kind: rows.some((row) => typeof values(row)[index] === "number") ? "number" : undefined,
    cell: (row) => <Value value={values(row)[index]} />,
    sort: (row) => {
      const value = values(row)[index];
      return typeof value === "number" || value === null ? value : valueText(value);
    },
  }));
}
