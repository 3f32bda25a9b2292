// Web servers that stand in for a reverse proxy and for another site.

import { once } from "node:events";
import { createServer, request } from "node:http";

/** Serves `handler` on a free loopback port until the test `t` ends, and returns the port. */
export async function serve(t, handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close().closeAllConnections());
  return server.address().port;
}

/**
 * A handler that forwards requests below `prefix` to `addr`. Like nginx by default, it strips the prefix and
 * replaces `Host`. It leaves responses unchanged, and adds the paths outside the prefix to `strays`.
 */
export function reverseProxy(prefix, addr, strays) {
  return (incoming, outgoing) => {
    if (!incoming.url.startsWith(`${prefix}/`)) {
      strays.push(incoming.url);
      return outgoing.writeHead(404).end();
    }
    const headers = { ...incoming.headers, host: addr, "x-forwarded-for": incoming.socket.remoteAddress };
    const options = { method: incoming.method, headers, agent: false };
    const forwarded = request(`http://${addr}${incoming.url.slice(prefix.length)}`, options, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode, response.headers));
    });
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  };
}

/** A handler for a page with a button that posts `fields` to `action`. */
export function forgery(action, fields) {
  const inputs = fields.map(
    ([name, value]) => `<input type="hidden" name="${name}" value="${value.replaceAll('"', "&quot;")}">`,
  );
  const html = `<!doctype html><form method="post" action="${action}">${inputs.join("")}<button>Send</button></form>`;
  return (_, outgoing) => outgoing.writeHead(200, { "content-type": "text/html" }).end(html);
}
