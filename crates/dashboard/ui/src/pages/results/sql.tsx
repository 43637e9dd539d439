// A box that runs a query over results, and shows its answer.

import { useState } from "preact/hooks";
import type { Result } from "../../api/http";
import { EditorLayers } from "../../components/code";
import { Icon } from "../../components/icon";
import { Card, Loading } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { plural } from "../../format";
import { setQuery } from "../../router";
import { type Answer, runQuery } from "./api";
import { FreshnessNote } from "./freshness";
import { RowTable } from "./rows";

function AnswerCard({ answer, now }: { answer: Answer; now: number }) {
  const { columns, rows, freshness, truncated } = answer;
  const count = plural(rows.length, "row");
  const notes = freshness.map((it) => (
    <span key={it.pipeline} class="row">
      {it.pipeline}: <FreshnessNote freshness={it} now={now} />
    </span>
  ));
  return (
    <Card title="Answer" note={notes}>
      <RowTable label="Answer" columns={columns} rows={rows} />
      <footer class="muted small">
        {truncated ? `The first ${count} of a larger answer. Narrow the query, or read it with psql or curl.` : count}
      </footer>
    </Card>
  );
}

export function SqlBox({ initial, now }: { initial: string; now: number }) {
  const [sql, setSql] = useState(initial);
  const [running, setRunning] = useState(false);
  const [outcome, setOutcome] = useState<Result<Answer> | null>(null);

  const run = async (): Promise<void> => {
    if (running) return;
    setQuery({ sql });
    setRunning(true);
    setOutcome(null);
    setOutcome(await runQuery(sql));
    setRunning(false);
  };
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    run();
  };
  const tools = (
    <button type="button" class="button" disabled={running} onClick={run}>
      <Icon name="play" />
      Run
    </button>
  );

  return (
    <>
      <Card title="Query" note="Ctrl-Enter runs it" tools={tools} class="query">
        <div class="editor">
          <EditorLayers text={sql} language="sql" errors={[]} />
          <textarea
            value={sql}
            spellcheck={false}
            autocapitalize="off"
            aria-label="SQL"
            onInput={(event) => setSql(event.currentTarget.value)}
            onKeyDown={onKeyDown}
          />
        </div>
      </Card>
      {running && <Loading label="Running" />}
      <FailureNotice failure={outcome?.failure} />
      {outcome?.value && <AnswerCard answer={outcome.value} now={now} />}
    </>
  );
}
