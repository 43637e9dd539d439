// Measures the dashboard in Chromium against a real cluster. docs/internals/web-ui.md describes the method.

import { appendFileSync, writeFileSync } from "node:fs";
import { loadavg } from "node:os";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { type Browser, chromium, type Page } from "@playwright/test";
import { CONTEXT, launchOptions } from "../tests/support/browser";
import { Cluster } from "../tests/support/cluster";
import { installProbes } from "./probes";

const ROWS = 1000;
const LOADS = 10;
const COMPONENTS = 200;

const FEED = `
name = "feed"
parallelism = 1

[spout.rows]
type = "file"
path = "rows.jsonl"
follow = true
fields = { written = "int" }

[bolt.copied]
sql = "SELECT written FROM rows"

[view.latest]
input = "copied"
type = "table"
`;

/** A spout, a tree of bolts with three children each, and one view. */
function largeTopology(): string {
  const spout = `[spout.c0]\ntype = "generator"\nrate = 10\nfields = { n = { type = "sequence" } }`;
  const bolt = (index: number) => `[bolt.c${index + 1}]\nsql = "SELECT n FROM c${Math.floor(index / 3)}"`;
  const bolts = Array.from({ length: COMPONENTS - 2 }, (_, index) => bolt(index));
  return [`name = "large"\nparallelism = 1`, spout, ...bolts, `[view.last]\ninput = "c1"\ntype = "table"`].join("\n");
}

function report(name: string, samples: number[]): void {
  const sorted = samples.toSorted((a, b) => a - b);
  const at = (share: number) => `${sorted[Math.ceil(share * sorted.length) - 1]?.toFixed(0)} ms`.padStart(8);
  const p99 = sorted.length >= 100 ? at(0.99) : "-".padStart(8);
  const load = loadavg()[0]?.toFixed(1);
  console.log(`${name.padEnd(44)} p50${at(0.5)}  p99${p99}  max${at(1)}  n=${sorted.length}  load=${load}`);
}

/** Runs `measure` in a new, signed-in browser context, whose cache is empty. */
async function withPage<T>(browser: Browser, cluster: Cluster, measure: (page: Page) => Promise<T>): Promise<T> {
  const context = await browser.newContext(CONTEXT);
  try {
    await cluster.signIn(context, "operate");
    const page = await context.newPage();
    await page.addInitScript(installProbes);
    return await measure(page);
  } finally {
    await context.close();
  }
}

/** Returns the times from the start of a navigation to the first frame that contains `selector`. */
async function firstView(browser: Browser, cluster: Cluster, path: string, selector: string): Promise<number[]> {
  const load = async (page: Page) => {
    await page.addInitScript((selector) => window.probes.watchFor(selector), selector);
    // A new window keeps Chromium busy for about a second. It is idle by the time a user enters a URL.
    await setTimeout(1500);
    await page.goto(cluster.url + path, { waitUntil: "commit" });
    return page.evaluate(() => window.probes.found);
  };
  const times = [];
  for (let round = 0; round < LOADS; round++) times.push(await withPage(browser, cluster, load));
  return times;
}

/** Returns each row's time from its append to the source file to the first frame that contains it. */
async function rowToScreen(page: Page, cluster: Cluster): Promise<number[]> {
  const append = () => appendFileSync(join(cluster.folder, "rows.jsonl"), `{"written":${Date.now()}}\n`);
  await page.goto(`${cluster.url}/#/topologies/feed/views`);
  append();
  await page.waitForSelector("td .value");
  await page.evaluate(() => window.probes.watchRows("td .value"));
  for (let row = 0; row < ROWS; row++) {
    // Random gaps keep the rows out of step with any timer on their path.
    await setTimeout(5 + Math.random() * 30);
    append();
  }
  await page.waitForFunction((rows) => window.probes.delays.length >= rows, ROWS);
  return page.evaluate(() => window.probes.delays);
}

async function useLargeGraph(page: Page, cluster: Cluster): Promise<void> {
  await page.goto(`${cluster.url}/#/topologies/large`);
  await page.waitForFunction((count) => document.querySelectorAll(".node").length === count, COMPONENTS);
  report("200 components: frame time while panning", await page.evaluate(() => window.probes.pan(".graph", 600)));
  report("200 components: select a component", await page.evaluate(() => window.probes.select(".node", 20)));
}

const cluster = new Cluster();
const browser = await chromium.launch(launchOptions());
try {
  await cluster.start(1, 1);
  writeFileSync(join(cluster.folder, "rows.jsonl"), "");
  await cluster.submit(FEED);
  report("row to screen", await withPage(browser, cluster, (page) => rowToScreen(page, cluster)));
  report("first view: an icon (the browser alone)", await firstView(browser, cluster, "/icon.svg", "path"));
  report("first view: overview", await firstView(browser, cluster, "/", "tbody tr"));
  report(
    "first view: a view with its rows",
    await firstView(browser, cluster, "/#/topologies/feed/views", "td .value"),
  );
  await cluster.submit(largeTopology());
  report("200 components: first view", await firstView(browser, cluster, "/#/topologies/large", ".node"));
  await withPage(browser, cluster, (page) => useLargeGraph(page, cluster));
} finally {
  await browser.close();
  await cluster.stop();
}
