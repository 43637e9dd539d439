// A topology's versions, with rollback.

import { ActionButton } from "../../actions/provider";
import { usePoll } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { TopologyDetail, Version, Versions as VersionList } from "../../api/types";
import { Card, Loading } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime, NONE } from "../../format";

const POLL_MS = 2000;
const DIGEST_LENGTH = 12;

export function Versions({ detail }: { detail: TopologyDetail }) {
  const { name: topology, state } = detail.summary;
  const { value, failure } = usePoll<VersionList>(apiUrl(["topologies", topology, "versions"]), POLL_MS);
  if (!value) return failure ? <FailureNotice failure={failure} /> : <Loading />;

  const deploying = detail.upgrade?.version;
  // During a deployment, rolling back to the current version cancels it.
  const canRestore = (it: Version) => state !== "killed" && (deploying ? it.current : !it.current);
  const columns: Column<Version>[] = [
    {
      title: "Version",
      cell: (it) => (
        <span class="badges strong">
          {it.version}
          {it.current && <Badge tone="green">Current</Badge>}
          {it.version === deploying && <Badge tone="accent">Deploying</Badge>}
        </span>
      ),
    },
    { title: "Submitted", cell: (it) => dateTime(Date.parse(it.submitted_at)) },
    { title: "By", cell: (it) => it.submitted_by || NONE },
    { title: "Package", cell: (it) => <code title={it.package}>{it.package.slice(0, DIGEST_LENGTH)}</code> },
    {
      title: "Action",
      kind: "number",
      cell: (it) =>
        canRestore(it) && <ActionButton action={{ action: "rollback", topology, version: it.version }} icon="undo" />,
    },
  ];
  const newestFirst = value.versions.toSorted((a, b) => b.version - a.version);
  return (
    <Card title="Versions">
      <Table label="Versions" columns={columns} rows={newestFirst} rowKey={(it) => it.version} />
    </Card>
  );
}
