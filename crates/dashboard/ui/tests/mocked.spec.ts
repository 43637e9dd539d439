// Pages with data that is slow to produce. The tests change real responses, and replay them as streams.

import { expect, type Page } from "@playwright/test";
import type { Cluster, TopologyDetail } from "../src/api/types";
import { card, expectAccessible, figure, test } from "./support/fixtures";

test.beforeEach(({ context, cluster }) => cluster.signIn(context, "operate"));

/** Answers requests for `path` with a stream that repeats `events`. */
async function replay(page: Page, path: string, events: Record<string, unknown>): Promise<void> {
  const text = Object.entries(events)
    .map(([name, data]) => `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`)
    .join("");
  await page.addInitScript(
    ({ path, text }) => {
      const original = window.fetch;
      window.fetch = async (url, init) => {
        if (!String(url).includes(path)) return original(url, init);
        const start = (stream: ReadableStreamDefaultController) => {
          const timer = setInterval(() => stream.enqueue(new TextEncoder().encode(text)), 1000);
          init?.signal?.addEventListener("abort", () => clearInterval(timer));
        };
        return new Response(new ReadableStream({ start }), { headers: { "content-type": "text/event-stream" } });
      };
    },
    { path, text },
  );
}

test("a hundred pipelines are summed, sorted and filtered", async ({ page, cluster }) => {
  const real: Cluster = await (await page.request.get(`${cluster.url}/api/v1/cluster`)).json();
  const usage = { cpu_percent: 2, memory_bytes: 20 << 20, disk_bytes: 1024 };
  const topologies = Array.from({ length: 100 }, (_, index) => ({
    ...real.topologies[0],
    summary: {
      ...real.topologies[0]?.summary,
      name: `orders-${index}`,
      group: `team-${index % 4}`,
      health: index === 70 ? "red" : "green",
      release: "0.4.0",
      usage,
    },
    lag: 3,
    rejected: 5,
    rejected_per_s: 2,
  }));
  const assignments = topologies.map(({ summary }, number) => ({
    ...real.assignments[0],
    topology: summary.name,
    slot: { worker: "worker-1", number },
    usage,
  }));
  const room = { memory_available_bytes: 1 << 30, disk_available_bytes: 1 << 30, disk_size_bytes: 1 << 30 };
  const workers = real.workers.map((it) => ({ ...it, slots: 256, usage: { ...usage, ...room } }));
  await replay(page, "v1/stream", { cluster: { ...real, topologies, assignments, workers } });

  await page.goto(cluster.url);
  const rows = page.locator("tbody tr");
  await expect(figure(page, "Lag")).toHaveText("300");
  await expect(figure(page, "Rejected")).toHaveText("200/s");
  await expect(rows.first()).toContainText("orders-70");
  await expect(page.getByRole("navigation").getByRole("link", { name: "orders-" })).toHaveCount(10);
  await page.getByLabel("Filter topologies").fill("team-1");
  await expect(rows).toHaveCount(25);
  await page.getByLabel("Filter topologies").fill("unhealthy");
  await expect(rows).toHaveCount(1);
  await expectAccessible(page);

  await page.getByRole("link", { name: "Workers" }).click();
  const worker = card(page, "worker-1");
  await expect(figure(worker, "Memory used")).toHaveText("20 MiB, 1 GiB free");
  await expect(worker.getByRole("listitem")).toHaveCount(6);
  await worker.getByRole("button", { name: "Show all 100 slots" }).click();
  await expect(worker.getByText("0.02 cores · 20 MiB memory")).toHaveCount(100);
});

test("an old checkpoint of an idle pipeline is not a fault", async ({ page, cluster }) => {
  const real: TopologyDetail = await (await page.request.get(`${cluster.url}/api/v1/topologies/shop`)).json();
  const checkpoints = { ...real.checkpoints, number: 3, age_ms: 200_000, late_task: null, idle: true };
  await replay(page, "v1/stream", { topology: { ...real, checkpoints } });

  await page.goto(`${cluster.url}/#/topologies/shop/checkpoints`);
  await expect(card(page, "Checkpoints").getByText("Idle", { exact: true })).toBeVisible();
});

test("time labels stay apart over two days", async ({ page, cluster }) => {
  const rows = Array.from({ length: 49 }, (_, hour) => [new Date(Date.UTC(2024, 10, 20, hour)), hour, "north"]);
  await replay(page, "shop/views", { view: { view: "trend", columns: ["at", "price", "shop"], rows } });
  // Records the gaps between the time labels of every frame.
  await page.addInitScript(() => {
    const { fillText } = CanvasRenderingContext2D.prototype;
    const gaps: number[] = [];
    let previous = Number.POSITIVE_INFINITY;
    Object.assign(window, { gaps });
    CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
      const isTime = text.includes("Nov");
      if (isTime && x > previous) gaps.push(x - previous - this.measureText(text).width);
      previous = isTime ? x : Number.POSITIVE_INFINITY;
      fillText.call(this, text, x, y);
    };
  });

  await page.goto(`${cluster.url}/#/topologies/shop/views`);
  const gaps = () => page.evaluate(() => (window as unknown as { gaps: number[] }).gaps);
  for (let width = 440; width <= 840; width += 20) {
    const drawn = (await gaps()).length;
    await page.setViewportSize({ width, height: 900 });
    await expect.poll(async () => (await gaps()).length).toBeGreaterThan(drawn);
  }
  expect(Math.min(...(await gaps()))).toBeGreaterThan(8);
});
