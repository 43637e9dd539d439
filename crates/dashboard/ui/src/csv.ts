// Saves rows as a CSV file that is safe to open in a spreadsheet.

import type { Json } from "./api/types";
import { valueText } from "./format";

/** Spreadsheets evaluate a cell that starts with one of these, even in quotes. */
const FORMULA = /^(\s*[=+\-@＝＋－＠]|[\t\r\n])/;
/** Integers beyond 2^53 arrive as text. */
const INTEGER = /^-?\d+$/;

function cell(value: Json): string {
  if (value === null) return "";
  if (typeof value === "number" || typeof value === "boolean") return String(value);
  const text = valueText(value);
  return `"${FORMULA.test(text) && !INTEGER.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
}

export function saveCsv(name: string, columns: string[], rows: Json[][]): void {
  const lines = [columns, ...rows].map((row) => `${row.map(cell).join()}\r\n`);
  const link = document.createElement("a");
  // Without the byte order mark, Excel does not read the file as UTF-8.
  link.href = URL.createObjectURL(new Blob(["\ufeff", ...lines], { type: "text/csv" }));
  link.download = `${name}.csv`;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}
