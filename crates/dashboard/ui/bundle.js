// Writes index.html, app.js, app.css and icon.svg to the folder given as the argument.

import { cpSync, readFileSync } from "node:fs";
import { build } from "esbuild";

const BUNDLED_PACKAGES = ["preact", "uplot", "@dagrejs/dagre", "@dagrejs/graphlib"];

const outdir = process.argv[2];
if (!outdir) {
  console.error("usage: node bundle.js FOLDER");
  process.exit(2);
}

// The MIT licence requires its notice in every copy.
const notices = BUNDLED_PACKAGES.map((name) => `${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`, "utf8")}`);

await build({
  entryPoints: [
    { in: "src/main.tsx", out: "app" },
    { in: "src/styles/index.css", out: "app" },
  ],
  outdir,
  bundle: true,
  minify: true,
  format: "esm",
  target: ["chrome123", "firefox120", "safari17.5"],
  legalComments: "none",
  footer: { js: `/*\n${notices.join("\n")}*/` },
  logLevel: "warning",
}).catch(() => process.exit(1));
cpSync("public", outdir, { recursive: true });
