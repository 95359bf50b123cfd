/** npm refuses to install a package beside any version of an optional peer that its range excludes. */

import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

test("the package installs beside old versions of its optional peers", (t) => {
  const root = mkdtempSync(join(tmpdir(), "tenure-install-"));
  t.after(() => {
    rmSync(root, { recursive: true });
  });
  const folderOf = (manifest: object) => {
    const folder = mkdtempSync(join(root, "package-"));
    writeFileSync(join(folder, "package.json"), JSON.stringify(manifest));
    return folder;
  };
  const own = JSON.parse(readFileSync("package.json", "utf8")) as { peerDependencies: object };
  const peers = Object.keys(own.peerDependencies).map((name) => ({ name, version: "1.8.0" }));
  const manifests = [...peers, { ...own, name: "tenure", scripts: {} }];
  const dependencies = manifests.map((one) => [one.name, `file:${folderOf(one)}`] as const);
  const application = folderOf({ dependencies: Object.fromEntries(dependencies) });
  const flags = ["--offline", "--install-links", "--no-audit", "--cache", join(root, "cache")];
  execFileSync("npm", ["install", "--prefix", application, ...flags], { stdio: "pipe" });
});
