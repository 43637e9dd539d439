// Suggests names for the word before the caret.

import type { Catalog, QueryTable } from "./api";

const SHOWN = 8;

export interface Suggestion {
  label: string;
  detail: string;
  /** Replaces the text from `Completion.start` to `Completion.end`. */
  insert: string;
}

export interface Completion {
  start: number;
  end: number;
  suggestions: Suggestion[];
}

/** Returns a column's name as a query must write it. */
export function quoted(name: string, keywords: string[]): string {
  const isPlain = /^[a-z_][a-z\d_]*$/i.test(name) && !keywords.includes(name.toUpperCase());
  return isPlain ? name : `"${name.replaceAll('"', '""')}"`;
}

/** Returns the start of the string, quoted name or comment that `text` ends in, or else of its last word. */
function wordStart(text: string): number {
  const last = [...text.matchAll(/'[^']*'?|"[^"]*"?|--.*|[\p{L}\d_]+/gu)].at(-1);
  const isOpen = last && last.index + last[0].length === text.length && !/^(['"]).*\1$/s.test(last[0]);
  return isOpen ? last.index : text.length;
}

/** `inputs` are the tables that the query names. Unless it is `requested`, a completion needs a started word. */
export function complete(
  sql: string,
  caret: number,
  catalog: Catalog,
  inputs: QueryTable[],
  requested: boolean,
): Completion | null {
  const start = wordStart(sql.slice(0, caret));
  const [before, word] = [sql.slice(0, start), sql.slice(start, caret)];
  const wantsTable = /\b(from|join)\s+$|\b(tumble|hop|session)\s*\(\s*$/i.test(before);
  const wantsColumn = /[\p{L}_"]\.$/u.test(before) || word.startsWith('"');
  if (/^(--|\d)/.test(word) || (word.startsWith("'") && !wantsTable)) return null;
  const isAlias = /\bas\s+$/i.test(before);
  if (!requested && (isAlias || (word === "" && !wantsTable && !wantsColumn))) return null;

  const tables = catalog.tables.map(({ name, kind, sql: insert }) => ({ label: name, detail: kind, insert }));
  const columns = (inputs.length > 0 ? inputs : catalog.tables)
    .flatMap((table) => table.columns)
    .map(({ name, type }) => ({ label: name, detail: type, insert: quoted(name, catalog.keywords) }));
  const keywords = catalog.keywords.map((label) => ({ label, detail: "keyword", insert: label }));
  const functions = catalog.functions.map((label) => ({ label, detail: "function", insert: `${label}(` }));
  const all = wantsTable ? tables : wantsColumn ? columns : [...columns, ...keywords, ...functions];

  const prefix = word.replace(/^['"]/, "").toLowerCase();
  const matches = all.filter(({ label }) => label.toLowerCase().startsWith(prefix));
  // A word that is already complete must not be replaced by the Enter that ends its line.
  const isComplete = matches.some(({ insert }) => insert.toLowerCase() === word.toLowerCase());
  if (matches.length === 0 || (isComplete && !requested)) return null;
  const rest = /^['"]/.test(word) ? new RegExp(`^[^\\s'"]*${word[0]}`) : /^[\p{L}\d_]*/u;
  const end = caret + (sql.slice(caret).match(rest)?.[0].length ?? 0);
  return { start, end, suggestions: [...new Map(matches.map((it) => [it.insert, it])).values()].slice(0, SHOWN) };
}
