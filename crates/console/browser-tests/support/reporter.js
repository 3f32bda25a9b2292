// A test reporter that prints one line per test, and the totals last.

import { inspect } from "node:util";

export default async function* report(events) {
  let [passed, failed, skipped] = [0, 0, 0];
  for await (const { type, data } of events) {
    const seconds = `(${((data.details?.duration_ms ?? 0) / 1000).toFixed(1)} s)`;
    if (type === "test:pass" && data.skip) {
      skipped += 1;
      yield `skip  ${data.name}: ${data.skip}\n`;
    } else if (type === "test:pass") {
      passed += 1;
      yield `ok    ${data.name} ${seconds}\n`;
    } else if (type === "test:fail") {
      failed += 1;
      const cause = data.details.error.cause ?? data.details.error;
      yield `FAIL  ${data.name} ${seconds}\n${(cause.stack ?? inspect(cause)).replace(/^/gm, "      ")}\n`;
    } else if (type === "test:stdout" || type === "test:stderr") {
      yield `      ${data.message.trimEnd()}\n`;
    }
  }
  yield `${passed} passed, ${failed} failed${skipped ? `, ${skipped} skipped` : ""}\n`;
}
