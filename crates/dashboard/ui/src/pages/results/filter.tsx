// The form that filters a result by its key. The filter lives in the page's address.

import { useState } from "preact/hooks";
import { SearchBox } from "../../components/controls";
import { setQuery } from "../../router";
import { type KeyFilter, keyParameter } from "./api";

/** Returns the filter of an address. Once one column has a value, the others stand for empty text. */
export function filterOf(key: string[], query: URLSearchParams): KeyFilter {
  const filter: KeyFilter = key.map((column) => [column, query.get(keyParameter(column)) ?? ""]);
  return filter.some(([, value]) => value !== "") ? filter : [];
}

export function FilterForm({ columns, filter }: { columns: string[]; filter: KeyFilter }) {
  const [draft, setDraft] = useState(new Map(filter));

  const apply = (values: Map<string, string>): void => {
    setQuery(Object.fromEntries(columns.map((column) => [keyParameter(column), values.get(column)])));
  };
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    apply(draft);
  };

  return (
    <form class="row" aria-label="Filter by key" onSubmit={onSubmit}>
      {columns.map((column) => (
        <SearchBox
          key={column}
          label={column}
          value={draft.get(column) ?? ""}
          onChange={(value) => setDraft(new Map(draft).set(column, value))}
        />
      ))}
      <button type="submit" class="button">
        Filter
      </button>
      {filter.length > 0 && (
        <button type="button" class="button" onClick={() => apply(new Map())}>
          Show all
        </button>
      )}
    </form>
  );
}
