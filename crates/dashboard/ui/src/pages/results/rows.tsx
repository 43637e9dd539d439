// The table of a result's page or of a query's answer.

import { useMemo } from "preact/hooks";
import type { ResultColumn } from "../../api/types";
import { type Column, Table } from "../../components/table";
import { Value } from "../topology/values";
import type { Row } from "./api";

/** Decodes a string or null. Numbers and nested values stay as the server wrote them. */
function cellText(json = "null"): string | null {
  return json === "null" || json.startsWith('"') ? JSON.parse(json) : json;
}

/** The columns are not sortable, because the table may have only some of the rows. */
function tableColumns(columns: ResultColumn[], rows: Row[]): Column<Row>[] {
  return columns.map(({ name, type }, index) => ({
    title: name,
    hint: type,
    kind: rows.some((row) => /^-?\d/.test(row[index] ?? "")) ? "number" : undefined,
    cell: (row) => <Value value={cellText(row[index])} />,
  }));
}

export function RowTable({ label, columns, rows }: { label: string; columns: ResultColumn[]; rows: Row[] }) {
  // The page renders each second and on each keystroke, which must not render every cell again.
  return useMemo(
    () => <Table label={label} columns={tableColumns(columns, rows)} rows={rows} bounded />,
    [label, columns, rows],
  );
}
