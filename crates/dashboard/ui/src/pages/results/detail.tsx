// The page of one result.

import { Fragment } from "preact";
import { useContext } from "preact/hooks";
import type { ResultInfo } from "../../api/types";
import { Snippet } from "../../components/controls";
import { Icon } from "../../components/icon";
import { Card, Empty, Loading, PageHeader } from "../../components/layout";
import { FailureNotice, Message, Notice } from "../../components/notice";
import { bytes, sentence } from "../../format";
import { href, topologyHref } from "../../router";
import { SessionContext } from "../../shell/session";
import { exampleQuery, pageUrl, useResults } from "./api";
import { FilterForm, filterOf } from "./filter";
import { PagedRows } from "./paging";

interface DetailProps {
  pipeline: string;
  name: string;
  now: number;
  query: URLSearchParams;
}

function CurlCard({ url }: { url: string }) {
  const needsToken = useContext(SessionContext)?.auth_required;
  // A quote would end the shell's string.
  const address = new URL(url, location.href).href.replaceAll("'", "%27");
  const header = needsToken ? '-H "Authorization: Bearer $TOKEN" ' : "";
  const note = location.protocol === "https:" && "Add --cacert ca.crt if curl does not trust the cluster's CA";
  return (
    <Card title="Read over HTTP" note={note}>
      <div class="card-body">
        <Snippet text={`curl ${header}'${address}'`} />
      </div>
    </Card>
  );
}

function Contents({ info, now, query }: { info: ResultInfo | undefined; now: number; query: URLSearchParams }) {
  if (!info) {
    return (
      <div class="card">
        <Empty icon="search" title="This result does not exist, or its pipeline has been killed">
          <a href={href(["results"])}>See all results</a>
        </Empty>
      </div>
    );
  }
  if (info.problem) return <Notice tone="amber" title={<Message text={sentence(info.problem)} />} />;

  const filter = filterOf(info.key, query);
  const url = pageUrl(info, filter);
  // The key returns to the first page when the filter changes.
  return (
    <Fragment key={url}>
      {info.key.length > 0 && <FilterForm columns={info.key} filter={filter} />}
      <PagedRows info={info} filter={filter} now={now} />
      <CurlCard url={url} />
    </Fragment>
  );
}

export function ResultDetail({ pipeline, name, now, query }: DetailProps) {
  const { results, failure } = useResults(pipeline);
  const info = results?.find((it) => it.name === name);
  const note = (
    <>
      Result of <a href={topologyHref(pipeline)}>{pipeline}</a>
      {info && !info.problem && ` · ${bytes(info.bytes)}`}
      {info?.order && ` · each key's rows by ${info.order}, highest first`}
    </>
  );
  return (
    <>
      <PageHeader title={name} note={note}>
        {info && (
          <a class="button" href={href(["results"], { sql: exampleQuery(info) })}>
            <Icon name="code" />
            Query with SQL
          </a>
        )}
      </PageHeader>
      {results && <Contents info={info} now={now} query={query} />}
      {!results && (failure ? <FailureNotice failure={failure} /> : <Loading />)}
    </>
  );
}
