// The query editor's routes, which only a local run has. They need the token from the URL that the run printed.

import { useEffect, useState } from "preact/hooks";
import { apiUrl, type Result, request, requestInit } from "../../api/http";
import { connect } from "../../api/stream";
import type { Failure, Json } from "../../api/types";

export interface QueryColumn {
  name: string;
  type: string;
}

export interface QueryTable {
  name: string;
  /** The name as a query must write it. */
  sql: string;
  kind: string;
  columns: QueryColumn[];
}

export interface Catalog {
  tables: QueryTable[];
  functions: string[];
  keywords: string[];
  query: string;
}

export interface QueryError {
  code: string;
  message: string;
  help: string | null;
  start: number | null;
  end: number | null;
}

interface Checked {
  tables: QueryTable[];
  errors: QueryError[];
}

export interface Rows {
  columns: QueryColumn[];
  rows: Json[][];
  total: number;
  read: number;
  state: "running" | "finished" | "stopped";
  warnings: string[];
}

export function useCatalog(token: string): Result<Catalog> | null {
  const [result, setResult] = useState<Result<Catalog> | null>(null);
  useEffect(() => {
    request<Catalog>("GET", apiUrl(["query", "catalog"]), undefined, { token }).then(setResult);
  }, [token]);
  return result;
}

/** Returns the latest check, with the query that it belongs to. A new `attempt` repeats it. */
export function useCheck(sql: string, attempt: number, token: string): (Result<Checked> & { sql: string }) | null {
  const [checked, setChecked] = useState<(Result<Checked> & { sql: string }) | null>(null);
  // biome-ignore lint/correctness/useExhaustiveDependencies: the files may have changed by the next attempt
  useEffect(() => {
    if (sql.trim() === "") return setChecked(null);
    let wanted = true;
    request<Checked>("POST", apiUrl(["query", "check"]), { sql }, { token }).then((result) => {
      if (wanted) setChecked({ ...result, sql });
    });
    return () => {
      wanted = false;
    };
  }, [sql, attempt, token]);
  return checked;
}

interface Preview {
  /** The latest rows, which stay on display until the next query has some. */
  rows?: Rows;
  /** The query that produced `rows`. */
  sql?: string;
  failure?: Failure;
  running: boolean;
}

/** Runs `sql` until it ends or changes. A new `attempt` runs it again. */
export function usePreview(sql: string | null, attempt: number, token: string): Preview {
  const [preview, setPreview] = useState<Preview>({ running: false });
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new attempt runs the same query again
  useEffect(() => {
    setPreview((old) => ({ ...old, failure: undefined, running: sql !== null }));
    if (sql === null) return;
    const stop = new AbortController();
    let hasEnded = false;
    const receive = (name: string, data: unknown) => {
      if (name !== "rows") return;
      const rows = data as Rows;
      hasEnded = rows.state !== "running";
      setPreview({ rows, sql, running: !hasEnded });
    };
    connect(apiUrl(["query", "preview"]), receive, stop.signal, requestInit("POST", { sql }, token)).then((failure) => {
      if (!hasEnded && !stop.signal.aborted) setPreview((old) => ({ ...old, failure, running: false }));
    });
    return () => stop.abort();
  }, [sql, attempt, token]);
  return preview;
}
