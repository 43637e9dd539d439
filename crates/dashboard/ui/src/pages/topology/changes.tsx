// The differences between two versions of a topology.

import { useMemo } from "preact/hooks";
import { usePoll } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { Definition } from "../../api/types";
import { Select } from "../../components/controls";
import { Card, Empty, Loading } from "../../components/layout";
import { FailureNotice, Notice } from "../../components/notice";
import { setQuery } from "../../router";
import { diff, type Line } from "./diff";

const TAGS = { same: "span", gap: "span", removed: "del", added: "ins" } as const;

export function Lines({ lines }: { lines: Line[] }) {
  return (
    <pre class="source diff">
      {lines.map(({ kind, text }, index) => {
        const Tag = TAGS[kind];
        return <Tag key={index}>{text}</Tag>;
      })}
    </pre>
  );
}

function Comparison({ old, next }: { old: Definition; next: Definition }) {
  const [file, description] = useMemo(
    () => [diff(old.file ?? "", next.file ?? ""), diff(old.description, next.description)],
    [old, next],
  );
  const restricted = old.restricted || next.restricted;
  return (
    <>
      {restricted && (
        <div class="card-body">
          <Notice tone="unknown" title="Changes to the pipeline file need the operate role" />
        </div>
      )}
      {file.length > 0 && <Lines lines={file} />}
      {description.length > 0 && (
        <details class="description" open={file.length === 0}>
          <summary>Program, settings and components</summary>
          <Lines lines={description} />
        </details>
      )}
      {!restricted && file.length + description.length === 0 && (
        <Empty icon="ok" title="No visible differences">
          Secrets and hidden settings are not compared.
        </Empty>
      )}
    </>
  );
}

/** `versions` descend, and there are at least two. The default compares the newest with the one before it. */
export function Changes(props: { topology: string; versions: number[]; query: URLSearchParams }) {
  const { topology, versions, query } = props;
  const chosen = (key: string) => versions.find((it) => String(it) === query.get(key));
  const to = chosen("to") ?? versions[0] ?? 0;
  const from = chosen("from") ?? versions.find((it) => it < to) ?? to;
  const old = usePoll<Definition>(apiUrl(["topologies", topology, "definition"], { version: from }));
  const next = usePoll<Definition>(apiUrl(["topologies", topology, "definition"], { version: to }));
  const failure = old.failure ?? next.failure;
  const options = versions.map((it): [string, string] => [String(it), `Version ${it}`]);
  const tools = (
    <>
      <Select
        label="Old version"
        value={String(from)}
        options={options}
        onChange={(it) => setQuery({ from: it, to })}
      />
      to
      <Select label="New version" value={String(to)} options={options} onChange={(it) => setQuery({ from, to: it })} />
    </>
  );
  return (
    <Card title="Changes" tools={tools}>
      <div class="card-body">
        <FailureNotice failure={failure} />
      </div>
      {old.value && next.value ? <Comparison old={old.value} next={next.value} /> : !failure && <Loading />}
    </Card>
  );
}
