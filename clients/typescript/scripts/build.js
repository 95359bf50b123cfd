// Builds dist/. `npm install` of this folder runs it without the compiler, so it fetches its tools.

import { execFileSync, execSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { basename } from "node:path";

const TSC = "node_modules/typescript/bin/tsc";
const STAMP = ".built";
// The output of `npm pack` is the name of its file.
const stdio = ["ignore", 2, 2];

/** Covers the outputs too, so that a deleted or edited file is built again. */
function digest() {
  const files = ["src", "dist"]
    .filter((folder) => existsSync(folder))
    .flatMap((folder) => readdirSync(folder, { recursive: true }).map((it) => `${folder}/${it}`))
    .concat(readdirSync(".").filter((name) => name.endsWith(".json")))
    .concat("scripts/build.js")
    .filter((file) => statSync(file, { throwIfNoEntry: false })?.isFile());
  const hash = createHash("sha256");
  for (const file of files.sort()) hash.update(`\0${file}\0`).update(readFileSync(file));
  return hash.digest("hex");
}

if (!existsSync(TSC)) {
  // The flags override what the calling npm has put into the environment.
  const here = "--prefix . --global=false --dry-run=false --include=dev";
  execSync(`npm ci ${here} --ignore-scripts --no-audit --no-fund`, { stdio });
}
if (existsSync(STAMP) && readFileSync(STAMP, "utf8") === digest()) process.exit();

const { default: ts } = await import("typescript");
const compilerOptions = { target: "ES2025", module: "CommonJS", removeComments: true };
// Each module of the heartbeat thread comes after those that it imports. They find each other by
// file name, without the folder.
const modules = [
  "value/errors",
  "value/platform",
  "call/inputs",
  "call/credential",
  "lease/thread/worker",
].map((name) => {
  const { outputText } = ts.transpileModule(readFileSync(`src/${name}.ts`, "utf8"), {
    compilerOptions,
  });
  return `((exports) => {${outputText}})((loaded["${basename(name)}.js"] = {}));`;
});
const loader = 'const loaded = {}, require = (path) => loaded[path.split("/").pop()];';
// In a block, its names cannot clash with the globals of evaluated code.
const worker = JSON.stringify(`{${loader}${modules.join("")}}`);
writeFileSync(
  "src/lease/thread/source.ts",
  `// Generated from worker.ts by scripts/build.js.\nexport const WORKER_SOURCE: string = ${worker};\n`,
);

rmSync("dist", { recursive: true, force: true });
for (const project of ["tsconfig.esm.json", "tsconfig.cjs.json"]) {
  execFileSync(process.execPath, [TSC, "--noCheck", "--project", project], { stdio });
}
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
writeFileSync(STAMP, digest());
