/** Tests that the lint step refuses imports against the order of the folders. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { appendFileSync, cpSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { stripVTControlCharacters } from "node:util";

const UPWARD = "no-upward-import";
/** A file, the line that is added to it, and the rule that this breaks. */
const PLANTED = [
  ["value/uuid.ts", 'import { harmless } from "../call/log.js";', UPWARD],
  ["call/home.ts", 'import type { Ending } from "../lease/ending.js";', UPWARD],
  ["lock/waiter.ts", 'export type { Many } from "../many/run.js";', UPWARD],
  ["adapters/invocations.ts", 'await import("../index.js");', UPWARD],
  ["call/http1.ts", 'import type { dial } from "./sockets.js";', "no-circle"],
  ["hono.ts", 'import "./stray.js";', "only-layers-and-entry-points"],
  ["stray.ts", 'import "./missing.js";', "no-unresolved-import"],
] as const;

test("the check of imports reports each planted import", (t) => {
  const copy = mkdtempSync(join(tmpdir(), "tenure-imports-"));
  t.after(() => {
    rmSync(copy, { recursive: true });
  });
  for (const path of ["src", "package.json", ".dependency-cruiser.js"]) {
    cpSync(path, join(copy, path), { recursive: true });
  }
  symlinkSync(resolve("node_modules"), join(copy, "node_modules"));
  for (const [file, line] of PLANTED) {
    appendFileSync(join(copy, "src", file), line);
  }
  const { status, stderr, stdout } = spawnSync("npm", ["run", "--prefix", copy, "check:imports"], {
    encoding: "utf8",
  });
  const report = stripVTControlCharacters(stdout + stderr);
  for (const [file, , rule] of PLANTED) {
    assert.ok(report.includes(`error ${rule}: src/${file}`), `${file} passed ${rule}:\n${report}`);
  }
  assert.equal(status, PLANTED.length, report);
});
