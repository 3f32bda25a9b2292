// Chromium, and the checks that every page has to pass.

import assert from "node:assert/strict";

import axe from "axe-core";
import { chromium } from "playwright-core";

import { TIMEOUT_MS, eventually } from "./wait.js";

/** Without these, Chromium contacts its vendor's servers. */
const FLAGS = [
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--disable-quic",
  "--no-first-run",
  "--disable-gpu",
];

export function launch() {
  return chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });
}

/**
 * Opens a tab with its own cookies. `page.problems` collects script errors, CSP violations, dialogs, missing
 * assets, and requests to another origin than the page's.
 */
export async function openTab(browser, { width = 1440, locale = "en-US", colorScheme = "light", ...options } = {}) {
  const page = await browser.newPage({
    viewport: { width, height: width < 600 ? 844 : 900 },
    locale,
    colorScheme,
    ...options,
  });
  page.setDefaultTimeout(TIMEOUT_MS);
  const problems = (page.problems = []);
  page.on("pageerror", (error) => problems.push(`script error: ${error.message}`));
  page.on("dialog", (dialog) => problems.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
  page.on("console", (message) => {
    // Error pages and dead nodes cause these messages too, so missing assets are detected below.
    if (message.type() === "error" && !message.text().startsWith("Failed to load resource"))
      problems.push(message.text());
  });
  page.on("response", (response) => {
    const isAsset = !["document", "fetch"].includes(response.request().resourceType());
    if (isAsset && response.status() >= 400) problems.push(`status ${response.status()} for ${response.url()}`);
  });
  page.on("request", (request) => {
    // The browser draws the icons of its own form controls from `data:` URLs.
    if (request.isNavigationRequest() || request.url().startsWith("data:")) return;
    if (new URL(request.url()).origin !== new URL(page.url()).origin) problems.push(`request to ${request.url()}`);
  });
  return page;
}

/** Waits until the text of the first match of `selector` matches `pattern`, and returns the match. */
export function waitForText(page, selector, pattern) {
  return eventually(`${pattern} in ${selector}`, async () => {
    const text = await page.evaluate((selector) => document.querySelector(selector).innerText, selector);
    return text.match(pattern) ?? assert.fail(`it has ${JSON.stringify(text)}`);
  });
}

/** Marks the current document, and returns a function that asserts that it has not been reloaded. */
export async function markDocument(page) {
  await page.evaluate(() => (window.isMarked = true));
  return async () => assert.ok(await page.evaluate(() => window.isMarked), "the page was reloaded");
}

/** The page's violations of axe-core's rules. */
export async function accessibilityProblems(page) {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"], preload: false }));
  return violations.map(({ id, nodes }) => `axe ${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
}

/** A problem if the page scrolls sideways. */
export async function overflowProblems(page) {
  const excess = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
  return excess > 0 ? [`the page is ${excess} px too wide`] : [];
}

/** Presses Tab through the whole page, and reports the controls that were skipped or showed no focus ring. */
export async function keyboardProblems(page) {
  const stops = await page.evaluate(() => {
    const controls = [
      ...document.querySelectorAll("a[href], button, input, select, textarea, summary, [tabindex='0']"),
    ];
    const isUsable = (control) =>
      control.checkVisibility() && !control.matches(":disabled, [type=radio]:not(:checked)");
    window.unreached = new Set(controls.filter(isUsable));
    addEventListener(
      "focusin",
      ({ target }) => getComputedStyle(target).outlineStyle !== "none" && window.unreached.delete(target),
    );
    // A date has a stop for each of its parts.
    return controls.length + 8 * document.querySelectorAll("[type=datetime-local]").length;
  });
  for (let stop = 0; stop <= stops; stop++) await page.keyboard.press("Tab");
  const unreached = await page.evaluate(() =>
    [...window.unreached].filter((control) => control.isConnected).map((control) => control.outerHTML),
  );
  return unreached.map((html) => `not reachable by keyboard, or without a focus ring: ${html.slice(0, 200)}`);
}

/** Asserts that the page is accessible and fits its window, and that nothing went wrong in it. */
export async function assertSound(page) {
  const problems = [...(await accessibilityProblems(page)), ...(await overflowProblems(page)), ...page.problems];
  assert.deepEqual(problems, []);
}
