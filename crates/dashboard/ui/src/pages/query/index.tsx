// The query editor of a local run, with a preview that follows the text.

import { useRef, useState } from "preact/hooks";
import { IconButton, useDebounced } from "../../components/controls";
import { Icon } from "../../components/icon";
import { Card, Empty, Loading, PageHeader } from "../../components/layout";
import { FailureNotice, Message, Notice, Warnings } from "../../components/notice";
import { Badge } from "../../components/status";
import { Table } from "../../components/table";
import { saveCsv } from "../../csv";
import { number, plural, sentence } from "../../format";
import { valueColumns } from "../topology/values";
import { type Catalog, type QueryTable, useCatalog, useCheck, usePreview } from "./api";
import { quoted } from "./complete";
import { Editor, insert } from "./editor";

function Inputs(props: { catalog: Catalog; inputs: QueryTable[]; onInsert: (text: string) => void }) {
  const { catalog, inputs, onInsert } = props;
  const tables = [...inputs, ...catalog.tables.filter(({ name }) => inputs.every((it) => it.name !== name))];
  const button = (name: string, text: string, detail: string) => (
    <button type="button" title={`Insert ${text}`} onClick={() => onInsert(text)}>
      <samp class="truncate">{name}</samp>
      <span class="muted small">{detail}</span>
    </button>
  );
  return (
    <Card title="Inputs" class="inputs">
      {tables.length === 0 && (
        <p class="card-body muted">The working folder has no data files. Name one by its path.</p>
      )}
      <ul>
        {tables.map(({ name, sql, kind, columns }) => (
          <li key={sql}>
            {button(name, sql, kind)}
            <ul>
              {columns.map((it) => (
                <li key={it.name}>{button(it.name, quoted(it.name, catalog.keywords), it.type)}</li>
              ))}
            </ul>
          </li>
        ))}
      </ul>
    </Card>
  );
}

function Result({ preview, sql }: { preview: ReturnType<typeof usePreview>; sql: string }) {
  const { rows: result, failure, running } = preview;
  const names = result?.columns.map((it) => it.name) ?? [];
  const ended = preview.sql !== sql ? "From an earlier query" : result?.state === "finished" ? "Finished" : "Stopped";
  const status = running ? <Badge tone="green">Running</Badge> : result && <Badge>{ended}</Badge>;
  const save = result && (
    <IconButton icon="download" label="Save as CSV" onClick={() => saveCsv("query", names, result.rows)} />
  );
  return (
    <Card title="Preview" note={status} tools={save}>
      <div class="card-body">
        <FailureNotice failure={failure} />
        {result && <Warnings warnings={result.warnings} />}
      </div>
      {!result &&
        !failure &&
        (running ? <Loading label="Running" /> : <Empty icon="code" title="Rows appear here as you write a query" />)}
      {result && (
        <>
          <Table label="Result" columns={valueColumns(names, result.rows, (row) => row)} rows={result.rows} bounded />
          <footer class="muted small">
            {result.rows.length < result.total && `${number(result.rows.length)} of `}
            {plural(result.total, "row")}, from {number(result.read)} read
          </footer>
        </>
      )}
    </Card>
  );
}

function Workbench({ catalog, token }: { catalog: Catalog; token: string }) {
  const area = useRef<HTMLTextAreaElement>(null);
  // The text survives a reload or a visit to another page, but not a new run.
  const draft = `squall-query-${token}`;
  const [sql, setSql] = useState(() => sessionStorage.getItem(draft) ?? catalog.query);
  const [attempt, setAttempt] = useState(0);
  const [stopped, setStopped] = useState(false);
  const checked = useCheck(useDebounced(sql), attempt, token);
  const preview = usePreview(!stopped && checked?.value?.errors.length === 0 ? checked.sql : null, attempt, token);
  const [inputs, errors] = [checked?.value?.tables ?? [], checked?.value?.errors ?? []];

  const change = (next: string) => {
    setSql(next);
    setStopped(false);
    sessionStorage.setItem(draft, next);
  };
  const run = () => {
    setStopped(false);
    setAttempt(attempt + 1);
  };
  const tools = (
    <button type="button" class="button" onClick={preview.running ? () => setStopped(true) : run}>
      <Icon name={preview.running ? "stop" : "play"} />
      {preview.running ? "Stop" : "Run again"}
    </button>
  );
  return (
    <div class="workbench">
      <div class="page">
        <Card title="Editor" note="Ctrl-Space suggests names" tools={tools} class="query">
          <Editor
            area={area}
            sql={sql}
            catalog={catalog}
            inputs={inputs}
            errors={checked?.sql === sql ? errors : []}
            onChange={change}
            onRun={run}
          />
        </Card>
        <div class="concerns" role="status">
          <FailureNotice failure={checked?.failure} />
          {errors.map(({ code, message, help }, index) => (
            <Notice key={index} tone="red" code={code} title={<Message text={sentence(message)} />}>
              {help && <Message text={sentence(help)} />}
            </Notice>
          ))}
        </div>
        <Result preview={preview} sql={checked?.sql ?? ""} />
      </div>
      <Inputs catalog={catalog} inputs={inputs} onInsert={(text) => insert(area.current, text)} />
    </div>
  );
}

function Authorized({ token }: { token: string }) {
  const catalog = useCatalog(token);
  if (!catalog) return <Loading />;
  return catalog.value ? (
    <Workbench catalog={catalog.value} token={token} />
  ) : (
    <FailureNotice failure={catalog.failure} />
  );
}

export function Query({ token }: { token: string | null }) {
  return (
    <>
      <PageHeader title="Query" note="Runs on this machine, and writes to no sink" />
      {token ? (
        <Authorized key={token} token={token} />
      ) : (
        <div class="card">
          <Empty icon="lock" title="The query editor needs a token">
            Open the URL that Squall printed in the terminal.
          </Empty>
        </div>
      )}
    </>
  );
}
