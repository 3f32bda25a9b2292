// Finds English that a Chinese page should have translated.

/** Terms that RocketMQ's Chinese documentation leaves in English, and the names in the tests' data. */
const ALLOWED = `Trireme Broker Key Tag Pop Raft Lines English trireme
  orders payments shipments billing fulfillment notifications analytics checkout created Missing admin clerk`.split(/\s+/);
/** Commands, the content of messages, and a server's collapsed original. */
const VERBATIM = "code, pre, .mono, .clip, details.original:not([open])";
/** A word that is not part of an identifier, such as `retention.time` or `brokerPermission`. */
const WORD = /(?<![\w.@%=/:-])[A-Za-z][a-z]{2,}(?![\w@=/-]|[.:]\w)/g;

/** The page's texts, labels and tooltips that contain an English word. */
export async function englishTexts(page) {
  const texts = await page.evaluate((verbatim) => {
    const elements = [...document.querySelectorAll("title, body *")].filter((element) => !element.closest(verbatim));
    return elements.flatMap((element) => [
      ...[...element.childNodes].map((node) => node.nodeValue ?? ""),
      ...["title", "placeholder", "aria-label"].map((name) => element.getAttribute(name) ?? ""),
    ]);
  }, VERBATIM);
  return texts.filter((text) => text.match(WORD)?.some((word) => !ALLOWED.includes(word)));
}
