// Lists, reads and queries results, on a cluster and in a local run.
// The name sorts before `recovery.spec.ts`, which damages the shared cluster.

import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, type Locator, type Page } from "@playwright/test";
import type { ResultList } from "../src/api/types";
import { card, expectAccessible, test } from "./support/fixtures";
import { kill, start, waitFor } from "./support/processes";
import { MARKUP, ticks } from "./support/topologies";

const LEDGER = `
name = "the-ledger"
parallelism = 1

[checkpoints]
interval = "500ms"

[spout.payments]
type = "file"
path = "payments.jsonl"
follow = true
fields = { account = "text", id = "int", amount = "decimal(28, 4)" }

[result.entries]
input = "payments"
key = ["account"]
order = "id"
keep = "1h"
`;

/** A float holds neither of these numbers. */
const LARGE_ID = "9007199254740993";
const LARGE_AMOUNT = "123456789012345678901.2300";
/** Has markup, and the characters that have a meaning in JSON and in a URL. */
const ODD_ACCOUNT = `${MARKUP} "a":[1,{2}]\\ & 'b'`;

function payment(account: string, id: number | string, amount = "1"): string {
  return `{"account":${JSON.stringify(account)},"id":${id},"amount":"${amount}"}\n`;
}

/** Writes an input of 150 rows: 149 of the account `plain`, and one of `ODD_ACCOUNT`. */
function writePayments(folder: string): void {
  const plain = Array.from({ length: 149 }, (_, id) => payment("plain", id));
  writeFileSync(join(folder, "payments.jsonl"), plain.join("") + payment(ODD_ACCOUNT, LARGE_ID, LARGE_AMOUNT));
}

function firstRow(within: Locator): Locator {
  return within.locator("tbody tr").first().getByRole("cell");
}

async function runSql(page: Page, sql: string): Promise<void> {
  await page.getByRole("textbox", { name: "SQL" }).fill(sql);
  await page.getByRole("button", { name: "Run" }).click();
}

test("a reader lists, pages, filters and queries the results of a cluster", async ({ page, context, cluster }) => {
  const rows = card(page, "Rows");
  const answer = card(page, "Answer");
  await cluster.signIn(context, "read");

  await test.step("no results", async () => {
    await page.goto(cluster.url);
    await page.getByRole("link", { name: "Results" }).click();
    await expect(page.getByText("[result.speeds]")).toBeVisible();
    await expectAccessible(page);
  });

  await test.step("list", async () => {
    writePayments(cluster.folder);
    await cluster.submit(LEDGER);
    await expect(card(page, "Stored results")).toContainText(/the-ledger.*entries.*account.*B.*Checkpoint/);
  });

  await test.step("pages", async () => {
    await card(page, "Stored results").getByRole("link", { name: "the-ledger" }).click();
    await page.getByRole("navigation", { name: "Topology" }).getByRole("link", { name: "Results" }).click();
    await expect(page).toHaveURL(/topologies\/the-ledger\/results$/);
    await card(page, "Stored results").getByRole("link", { name: "entries" }).click();
    await expect(rows).toContainText("Page 1 · 100 rows");
    await expectAccessible(page);
    await rows.getByRole("button", { name: "Next" }).click();
    await expect(rows).toContainText("Page 2 · 50 rows");
    await expect(rows.getByRole("button", { name: "Next" })).toBeDisabled();
    await rows.getByRole("button", { name: "Previous" }).click();
    await expect(rows).toContainText("Page 1 · 100 rows");
    await rows.getByRole("button", { name: "Next" }).click();
  });

  await test.step("filter", async () => {
    await page.getByRole("searchbox", { name: "account" }).fill(ODD_ACCOUNT);
    await page.getByRole("button", { name: "Filter" }).click();
    await expect(rows).toContainText("Page 1 · 1 row");
    await page.reload();
    await expect(firstRow(rows)).toContainText([ODD_ACCOUNT, LARGE_ID, LARGE_AMOUNT]);

    const command = await card(page, "Read over HTTP").locator("pre").innerText();
    const [, url = ""] = command.match(/^curl -H "Authorization: Bearer \$TOKEN" '([^']+)'$/) ?? [];
    expect(await (await context.request.get(url)).text()).toContain(LARGE_ID);
  });

  await test.step("refresh", async () => {
    await page.getByRole("searchbox", { name: "account" }).fill("late");
    await page.getByRole("button", { name: "Filter" }).click();
    await expect(rows).toContainText("No row has this key");
    appendFileSync(join(cluster.folder, "payments.jsonl"), payment("late", 7));
    await expect(firstRow(rows)).toContainText(["late", "7", "1.0000"]);
    await page.getByRole("button", { name: "Show all" }).click();
    await expect(rows).toContainText("Page 1 · 100 rows");
  });

  await test.step("query", async () => {
    await page.getByRole("link", { name: "Query with SQL" }).click();
    await page.getByRole("textbox", { name: "SQL" }).press("Control+Enter");
    await expect(answer.locator("footer")).toHaveText("10 rows");

    await runSql(page, "SELECT account, id, amount, ARRAY[id, 1] AS ids FROM entries WHERE id > 1000");
    await expect(firstRow(answer)).toHaveText([ODD_ACCOUNT, LARGE_ID, LARGE_AMOUNT, `[${LARGE_ID},1]`]);
    await expectAccessible(page);

    await runSql(page, "SELECT * FROM entrys");
    await expect(page.getByRole("alert")).toContainText(/SQ7200.*entrys.*Use one of: the-ledger\.entries/);
    await expect(answer).toHaveCount(0);
  });

  await test.step("large answers", async () => {
    const pairs = "FROM entries a JOIN entries b ON a.account = b.account";
    await runSql(page, `SELECT a.id ${pairs}`);
    await expect(answer.locator("footer")).toContainText("The first 1,000 rows of a larger answer");
    await runSql(page, "SELECT repeat(account, 20000) AS long FROM entries WHERE account = 'plain'");
    await expect(answer.locator("footer")).toContainText(/The first \d\d rows of a larger answer/);
  });

  await test.step("killed pipeline", async () => {
    await card(page, "Stored results").getByRole("link", { name: "entries" }).click();
    await expect(rows).toContainText("Page 1 · 100 rows");
    await cluster.squall("kill", "the-ledger", "--after", "0s");
    await expect(page.getByText("This result does not exist")).toBeVisible();
  });
});

/** Starts a local run, and calls `check` on its Results page. */
async function inLocalRun(
  page: Page,
  folder: string,
  name: string,
  text: string,
  check: () => Promise<void>,
): Promise<void> {
  writeFileSync(join(folder, `${name}.toml`), text);
  const run = start(folder, name, ["run", `${name}.toml`, "--ui", "--ui-port", "0", "--pg-port", "0"]);
  try {
    const printed = async () =>
      new URL(readFileSync(join(folder, `${name}.log`), "utf8").match(/http:\S+/)?.[0] ?? "").origin;
    await page.goto(`${await waitFor("the dashboard's URL", printed)}/#/results`);
    await check();
  } finally {
    await kill(run);
  }
}

test("a local run shows and queries its results", async ({ page, cluster: { folder } }) => {
  writePayments(folder);
  await inLocalRun(page, folder, "ledger", LEDGER, async () => {
    await expect(page.getByRole("link", { name: "Results" })).toHaveAttribute("aria-current", "page");
    await card(page, "Stored results").getByRole("link", { name: "entries" }).click();
    await expect(card(page, "Rows")).toContainText("Page 1 · 100 rows");
    await expect(card(page, "Read over HTTP")).toContainText("curl 'http://");

    await page.getByRole("link", { name: "Query with SQL" }).click();
    await runSql(page, "SELECT count(*) > 100 AS many FROM entries");
    await expect(firstRow(card(page, "Answer"))).toHaveText(["true"]);
  });
});

test("a local run without results says how to declare one", async ({ page, cluster: { folder } }) => {
  await inLocalRun(page, folder, "no-results", ticks("no-results"), async () => {
    await expect(page.getByText("[result.speeds]")).toBeVisible();
    await expect(page.getByRole("alert")).toHaveCount(0);
  });
});

test("a result that is not ready shows the reason", async ({ page, context, cluster }) => {
  const problem = "the result `shop.totals` cannot be read yet: no checkpoint has it";
  const empty = { columns: [], key: [], order: null, identity: [], bytes: 0, freshness: null };
  const json: ResultList = { results: [{ pipeline: "shop", name: "totals", problem, ...empty }] };
  await page.route(/api\/v1\/results(\?|$)/, (route) => route.fulfill({ json }));
  await cluster.signIn(context, "read");

  await page.goto(`${cluster.url}/#/results`);
  await expect(card(page, "Stored results")).toContainText("no checkpoint has it");
  await page.getByRole("link", { name: "totals" }).click();
  await expect(page.getByRole("heading", { name: "totals" })).toBeVisible();
  await expect(page.getByRole("main")).toContainText("no checkpoint has it");
  await expect(card(page, "Rows")).toHaveCount(0);
});
