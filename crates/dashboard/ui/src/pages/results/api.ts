// Lists, reads and queries results.

import { usePoll } from "../../api/hooks";
import { apiUrl, escapeControls, type Result, request } from "../../api/http";
import type { Failure, QueryAnswer, ResultInfo, ResultList, ResultPage, ResultQuery } from "../../api/types";
import { membersOf, splitJson } from "./json";

const POLL_MS = 2000;
const PAGE_ROWS = 100;
/** A query can wait for its turn before the server's own time limit starts. */
const QUERY_TIMEOUT_MS = 300_000;
/** The rest of an answer is dropped, so that a large one cannot stall the page. */
const ANSWER_ROWS = 1000;
const ANSWER_BYTES = 4 * 1024 * 1024;
/** The code with which a local run without results refuses to list them. */
const UNKNOWN_RESULT = "SQ7200";

/** The JSON text of each column's value, which keeps all digits of a number. */
export type Row = string[];

/** Pairs of a key's column and its value. It is empty for all rows. */
export type KeyFilter = [string, string][];

export interface Page extends Omit<ResultPage, "rows"> {
  rows: Row[];
}

export interface Answer extends Omit<QueryAnswer, "rows"> {
  rows: Row[];
  /** The answer has more rows than these. */
  truncated: boolean;
}

/** Polls the results of one pipeline, or of all. */
export function useResults(pipeline?: string): { results?: ResultInfo[]; failure?: Failure } {
  const { value, failure } = usePoll<ResultList>(apiUrl(["results"], { pipeline }), POLL_MS);
  return failure?.code === UNKNOWN_RESULT ? { results: [] } : { results: value?.results, failure };
}

/** Returns the name of the parameter that filters by a column, in the API and in the page's address. */
export function keyParameter(column: string): string {
  return `key.${column}`;
}

/** Returns the address of a page. Unlike `apiUrl`, it keeps empty values, which a key can have. */
export function pageUrl({ pipeline, name }: ResultInfo, filter: KeyFilter, page?: string): string {
  const parameters = new URLSearchParams(filter.map(([column, value]) => [keyParameter(column), value]));
  parameters.set("limit", String(PAGE_ROWS));
  if (page) parameters.set("page", page);
  return `${apiUrl(["results", pipeline, name])}?${parameters}`;
}

async function readPage(response: Response): Promise<Page> {
  const json = escapeControls(await response.text());
  const page: ResultPage = JSON.parse(json);
  const objects = splitJson(membersOf(json).get("rows") ?? "[]").parts.map(membersOf);
  const rows = objects.map((values) => page.columns.map(({ name }) => values.get(name) ?? "null"));
  return { ...page, rows };
}

export function usePage(url: string): { value?: Page; failure?: Failure } {
  return usePoll(url, POLL_MS, readPage);
}

/** Reads a body until it exceeds `ANSWER_BYTES`, and cancels the rest. */
async function readStart(response: Response): Promise<{ text: string; complete: boolean }> {
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  let text = "";
  let size = 0;

  while (size <= ANSWER_BYTES) {
    const chunk = (await reader?.read())?.value;
    if (!chunk) return { text, complete: true };
    text += decoder.decode(chunk, { stream: true });
    size += chunk.length;
  }
  await reader?.cancel();
  return { text, complete: false };
}

/** The server sends the rows last, so the start of an answer has all its other members. */
async function readAnswer(response: Response): Promise<Answer> {
  const { text, complete } = await readStart(response);
  const members = membersOf(escapeControls(text));
  const rows = splitJson(members.get("rows") ?? "[]").parts;
  return {
    columns: JSON.parse(members.get("columns") ?? "[]"),
    freshness: JSON.parse(members.get("freshness") ?? "[]"),
    rows: rows.slice(0, ANSWER_ROWS).map((row) => splitJson(row).parts),
    truncated: !complete || rows.length > ANSWER_ROWS,
  };
}

export function runQuery(sql: string): Promise<Result<Answer>> {
  const query: ResultQuery = { sql };
  return request("POST", apiUrl(["results", "query"]), query, { timeoutMs: QUERY_TIMEOUT_MS, read: readAnswer });
}

/** Returns a query for the first rows of a result. The quotes allow names such as `word-count` and `order`. */
export function exampleQuery({ pipeline, name }: ResultInfo): string {
  return `SELECT * FROM "${pipeline}"."${name}" LIMIT 10`;
}
