// Timers that run inside the page.

interface Probes {
  /** Resolves to the time of the frame that `watchFor` waits for, since the start of the navigation. */
  found: Promise<number>;
  delays: number[];
  watchFor(selector: string): void;
  /** Records the age of each new cell when it is first painted. Cells hold Unix milliseconds. */
  watchRows(selector: string): void;
  /** Scrolls an element on every frame, and returns the times between frames. */
  pan(selector: string, frames: number): Promise<number[]>;
  /** Clicks different links, and returns the times until their panels are painted. */
  select(selector: string, count: number): Promise<number[]>;
}

declare global {
  interface Window {
    probes: Probes;
  }
}

/** Playwright sends this function's source to the page, so it cannot use anything outside itself. */
export function installProbes(): void {
  // A task that is queued from an animation frame runs after that frame is painted.
  const painted = () => new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
  const observe = (callback: () => void) => {
    const observer = new MutationObserver(callback);
    observer.observe(document, { subtree: true, childList: true, characterData: true });
    return observer;
  };
  const until = (condition: () => unknown) =>
    new Promise<void>((resolve) => {
      const observer = observe(() => {
        if (!condition()) return;
        observer.disconnect();
        resolve();
      });
    }).then(painted);

  window.probes = {
    found: Promise.resolve(Number.NaN),
    delays: [],
    watchFor(selector) {
      this.found = until(() => document.querySelector(selector)).then(() => performance.now());
    },
    watchRows(selector) {
      const values = () => [...document.querySelectorAll(selector)].map((cell) => Number(cell.textContent));
      const seen = new Set(values());
      observe(async () => {
        const added = values().filter((written) => !seen.has(written));
        for (const written of added) seen.add(written);
        await painted();
        this.delays.push(...added.map((written) => Date.now() - written));
      });
    },
    async pan(selector, frames) {
      const element = document.querySelector(selector);
      const times = [];
      let last = await new Promise(requestAnimationFrame);
      for (let frame = 0; frame < frames; frame++) {
        element?.scrollBy(0, frame % 200 < 100 ? 20 : -20);
        const now = await new Promise(requestAnimationFrame);
        times.push(now - last);
        last = now;
      }
      return times;
    },
    async select(selector, count) {
      const times = [];
      for (const link of [...document.querySelectorAll(selector)].slice(0, count)) {
        const before = document.querySelector(".selection");
        const start = performance.now();
        link.dispatchEvent(new MouseEvent("click", { bubbles: true }));
        await until(() => document.querySelector(".selection") !== before);
        times.push(performance.now() - start);
      }
      return times;
    },
  };
}
