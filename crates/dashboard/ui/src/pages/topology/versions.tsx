// A topology's versions, with their differences and rollback.

import { ActionButton } from "../../actions/provider";
import { usePoll } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { TopologyDetail, Version, Versions as VersionList } from "../../api/types";
import { Card, Loading } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime, NONE } from "../../format";
import { topologyHref } from "../../router";
import { Changes } from "./changes";

const POLL_MS = 2000;
const DIGEST_LENGTH = 12;

export function Versions({ detail, query }: { detail: TopologyDetail; query: URLSearchParams }) {
  const { name: topology, state } = detail.summary;
  const { value, failure } = usePoll<VersionList>(apiUrl(["topologies", topology, "versions"]), POLL_MS);
  if (!value) return failure ? <FailureNotice failure={failure} /> : <Loading />;

  const newestFirst = value.versions.toSorted((a, b) => b.version - a.version);
  const previous = ({ version }: Version) => newestFirst.find((it) => it.version < version);
  // The other version of an upgrade is the new one before the switch, and the old one after it.
  const other = detail.upgrade?.version;
  const deploying = other !== undefined && other > detail.summary.version;
  // During a deployment, rolling back to the current version cancels it.
  const canRestore = (it: Version) => state !== "killed" && (deploying ? it.current : !it.current);
  const columns: Column<Version>[] = [
    {
      title: "Version",
      cell: (it) => (
        <span class="badges strong">
          {it.version}
          {it.current && <Badge tone="green">Current</Badge>}
          {it.version === other && <Badge tone="accent">{deploying ? "Deploying" : "Standby"}</Badge>}
        </span>
      ),
    },
    { title: "Submitted", cell: (it) => dateTime(Date.parse(it.submitted_at)) },
    { title: "By", cell: (it) => it.submitted_by || NONE },
    { title: "Release", cell: (it) => it.release || NONE },
    {
      title: "Program",
      hint: "All pipeline files that one release submits have the same program",
      cell: (it) =>
        it.package === previous(it)?.package ? (
          <span class="muted">Unchanged</span>
        ) : (
          <code title={it.package}>{it.package.slice(0, DIGEST_LENGTH) || NONE}</code>
        ),
    },
    {
      title: "Changes",
      cell: (it) => {
        const from = previous(it)?.version;
        return from ? (
          <a href={topologyHref(topology, "versions", { from, to: it.version })}>Since version {from}</a>
        ) : (
          NONE
        );
      },
    },
    {
      title: "Action",
      kind: "number",
      cell: (it) =>
        canRestore(it) && <ActionButton action={{ action: "rollback", topology, version: it.version }} icon="undo" />,
    },
  ];
  return (
    <>
      <Card title="Versions">
        <Table label="Versions" columns={columns} rows={newestFirst} rowKey={(it) => it.version} />
      </Card>
      {newestFirst.length > 1 && (
        <Changes topology={topology} versions={newestFirst.map((it) => it.version)} query={query} />
      )}
    </>
  );
}
