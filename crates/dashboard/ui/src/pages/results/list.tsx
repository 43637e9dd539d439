// The list of results, of all pipelines or of one.

import type { ResultInfo, TopologyDetail } from "../../api/types";
import { Snippet } from "../../components/controls";
import { Card, Empty, Loading } from "../../components/layout";
import { FailureNotice, Message } from "../../components/notice";
import { type Column, numberColumn, Table } from "../../components/table";
import { bytes, NONE, plural, sentence } from "../../format";
import { resultHref, topologyHref } from "../../router";
import { useResults } from "./api";
import { FreshnessNote } from "./freshness";

const EXAMPLE = `[result.speeds]
input = "averages"
key = ["road"]
keep = "1h"`;

function columnsAt(now: number): Column<ResultInfo>[] {
  return [
    {
      title: "Pipeline",
      cell: (it) => <a href={topologyHref(it.pipeline)}>{it.pipeline}</a>,
      sort: (it) => it.pipeline,
    },
    {
      title: "Result",
      cell: (it) => (
        <a class="strong" href={resultHref(it.pipeline, it.name)}>
          {it.name}
        </a>
      ),
      sort: (it) => it.name,
    },
    { title: "Key", cell: (it) => it.key.join(", ") || NONE },
    numberColumn("Size", (it) => (it.problem ? null : it.bytes), bytes),
    {
      title: "Freshness",
      kind: "text",
      cell: ({ freshness, problem }) =>
        freshness ? <FreshnessNote freshness={freshness} now={now} /> : <Message text={sentence(problem ?? NONE)} />,
    },
  ];
}

export function ResultsCard({ results, now }: { results: ResultInfo[]; now: number }) {
  if (results.length === 0) {
    return (
      <div class="card">
        <Empty icon="table" title="There are no results">
          <p>A result stores a stream as a table that you can query. Declare one in a pipeline's file:</p>
          <Snippet text={EXAMPLE} />
        </Empty>
      </div>
    );
  }
  return (
    <Card title="Stored results" note={plural(results.length, "result")}>
      <Table
        label="Results"
        columns={columnsAt(now)}
        rows={results}
        rowKey={(it) => `${it.pipeline}.${it.name}`}
        bounded
      />
    </Card>
  );
}

export function ResultsTab({ detail }: { detail: TopologyDetail }) {
  const { results, failure } = useResults(detail.summary.name);
  if (failure) return <FailureNotice failure={failure} />;
  return results ? <ResultsCard results={results} now={detail.at_ms} /> : <Loading />;
}
