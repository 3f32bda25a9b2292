// Static checks of the tests and of the console's script. They run as tests, so that failures are counted.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { test } from "node:test";

function check(tool, args) {
  const options = { cwd: `${import.meta.dirname}/..`, encoding: "utf8" };
  const { status, stdout, stderr } = spawnSync(`${import.meta.dirname}/node_modules/.bin/${tool}`, args, options);
  assert.equal(status, 0, stdout + stderr);
}

test("eslint accepts the tests and the assets", () => {
  check("eslint", ["--config", "browser-tests/eslint.config.js", "--max-warnings", "0", "assets", "browser-tests"]);
});

test("the assets pass strict type checking", () => {
  const scripts = readdirSync(`${import.meta.dirname}/../assets`).filter((name) => name.endsWith(".js"));
  const options = "--allowJs --checkJs --strict --noEmit --skipLibCheck --target es2022 --moduleDetection force";
  check("tsc", [...options.split(" "), ...scripts.map((name) => `assets/${name}`)]);
});
