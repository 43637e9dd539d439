// The results of all pipelines, and a box that queries them.

import { Loading, PageHeader } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { exampleQuery, useResults } from "./api";
import { ResultsCard } from "./list";
import { SqlBox } from "./sql";

export function Results({ now, query }: { now: number; query: URLSearchParams }) {
  const { results, failure } = useResults();
  const first = results?.[0];
  return (
    <>
      <PageHeader title="Results" />
      <FailureNotice failure={failure} />
      {!failure && (results ? <ResultsCard results={results} now={now} /> : <Loading />)}
      {first && <SqlBox initial={query.get("sql") ?? exampleQuery(first)} now={now} />}
    </>
  );
}
