// A result's rows, one page at a time.

import { useState } from "preact/hooks";
import type { ResultInfo } from "../../api/types";
import { Icon } from "../../components/icon";
import { Card, Empty, Loading } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { number, plural } from "../../format";
import { type KeyFilter, type Page, pageUrl, usePage } from "./api";
import { FreshnessNote } from "./freshness";
import { RowTable } from "./rows";

function PageTable({ page, emptyTitle }: { page: Page | undefined; emptyTitle: string }) {
  if (!page) return <Loading />;
  if (page.rows.length === 0) return <Empty icon="search" title={emptyTitle} />;
  return <RowTable label="Rows" columns={page.columns} rows={page.rows} />;
}

export function PagedRows({ info, filter, now }: { info: ResultInfo; filter: KeyFilter; now: number }) {
  // The API pages only forwards, so going back needs the start of each page after the first.
  const [starts, setStarts] = useState<string[]>([]);
  const { value, failure } = usePage(pageUrl(info, filter, starts.at(-1)));
  const page = failure ? undefined : value;
  const next = page?.next_page;
  const emptyTitle = filter.length > 0 ? "No row has this key" : "The result has no rows";

  const tools = (
    <>
      <button
        type="button"
        class="button"
        disabled={starts.length === 0}
        onClick={() => setStarts(starts.slice(0, -1))}
      >
        <Icon name="left" />
        Previous
      </button>
      <button type="button" class="button" disabled={!next} onClick={() => next && setStarts([...starts, next])}>
        Next
        <Icon name="right" />
      </button>
    </>
  );

  return (
    <Card title="Rows" note={page && <FreshnessNote freshness={page.freshness} now={now} />} tools={tools}>
      {failure ? (
        <div class="card-body">
          <FailureNotice failure={failure} />
        </div>
      ) : (
        <PageTable page={page} emptyTitle={starts.length > 0 ? "There are no more rows" : emptyTitle} />
      )}
      <footer class="muted small">
        Page {number(starts.length + 1)}
        {page && ` · ${plural(page.rows.length, "row")}`}
      </footer>
    </Card>
  );
}
