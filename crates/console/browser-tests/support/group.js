// A broker group of real processes, started with `trireme up` in a temporary directory.

import { execFile, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

import { TIMEOUT_MS, eventually } from "./wait.js";

const { TRIREME } = process.env;
/** Small, but large enough for a message of 4 MiB. */
const SEGMENT_BYTES = 16 << 20;
const START_ATTEMPTS = 20;

export class Group {
  #up;
  /** The nodes that a test has started itself, by id. */
  #started = new Map();
  dir = mkdtempSync(join(tmpdir(), "trireme-browser-"));

  /** Starts three nodes with these properties. Nodes that die stay down. */
  static async start(properties = {}) {
    const group = new Group();
    const pairs = Object.entries({ mappedFileSizeCommitLog: SEGMENT_BYTES, ...properties });
    const args = [
      "up",
      "--no-restart",
      "--dir",
      join(group.dir, "data"),
      ...pairs.map((pair) => `--set=${pair.join("=")}`),
    ];
    for (let attempt = 1; ; attempt++) {
      // A group's ports span less than 40, and with these offsets they stay below the ephemeral range.
      const errors = await group.#launch([...args, `--port-offset=${40 * randomInt(1, 46)}`]);
      if (errors === null) return group;
      if (!errors.includes("in use") || attempt === START_ATTEMPTS) {
        await group.stop();
        throw new Error(`trireme up failed: ${errors}`);
      }
    }
  }

  /** Returns null once the group is ready, or the error output if `up` exits first. */
  async #launch(args) {
    const up = (this.#up = spawn(TRIREME, args, { env: this.#env(), stdio: ["ignore", "pipe", "pipe"] }));
    process.once("exit", () => up.kill("SIGKILL"));
    let errors = "";
    up.stderr.on("data", (text) => (errors += text));
    const timer = setTimeout(() => up.kill(), 2 * TIMEOUT_MS);
    const result = await new Promise((resolve) => {
      createInterface(up.stdout).on("line", (line) => line.includes("(leader)") && resolve(null));
      up.on("close", () => resolve(errors));
    });
    clearTimeout(timer);
    return result;
  }

  /** Keeps the developer's own settings and credentials out. */
  #env() {
    return { PATH: process.env.PATH, HOME: this.dir };
  }

  /** The contents of `up.json`. */
  get state() {
    return JSON.parse(readFileSync(join(this.dir, "data/up.json"), "utf8"));
  }

  /** The nodes, each with the `url` of its console. */
  get nodes() {
    return this.state.nodes.map((node) => {
      return { ...node, pid: this.#started.get(node.id)?.pid ?? node.pid, url: `http://${node.http}/ui/` };
    });
  }

  /** Fetches a JSON document from a node's HTTP port. */
  async get(node, path) {
    const response = await fetch(`http://${node.http}${path}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    return response.json();
  }

  /** Waits until all three nodes are caught up and vote. Returns the leader, followed by the followers. */
  async healthy() {
    return eventually("a healthy group", async () => {
      const { nodes } = this;
      const statuses = await Promise.all(nodes.map((node) => this.get(node, "/status")));
      const leader = nodes.find((node) => statuses.every((status) => status.leader === node.id));
      const allServe = statuses.every((status) => status.ready && !status.fenced);
      return allServe && leader && [leader, ...nodes.filter((node) => node !== leader)];
    });
  }

  /** Runs `trireme admin` with these arguments, and returns its JSON output. */
  async admin(...args) {
    const options = { env: this.#env(), timeout: TIMEOUT_MS };
    const { stdout } = await promisify(execFile)(
      TRIREME,
      ["admin", ...args, "--json", "-n", this.state.namesrv],
      options,
    );
    return JSON.parse(stdout);
  }

  /** Makes later `admin` calls act as this user. */
  signInAs(user, password) {
    mkdirSync(join(this.dir, ".config/trireme"), { recursive: true });
    writeFileSync(join(this.dir, ".config/trireme/tools.yml"), `accessKey: ${user}\nsecretKey: ${password}\n`, {
      mode: 0o600,
    });
  }

  /** The current process id of a node. */
  pid({ id }) {
    return this.nodes.find((node) => node.id === id).pid;
  }

  signal(node, signal) {
    process.kill(this.pid(node), signal);
  }

  /** Kills a node, and waits until it has exited. */
  async kill(node) {
    const child = this.#started.get(node.id);
    this.signal(node, "SIGKILL");
    if (child) await once(child, "exit");
    this.#started.delete(node.id);
    await eventually(`the exit of ${node.id}`, () => this.pid(node) === null);
  }

  /** Starts a node that is down. `wrapper` is a command that ends by executing its arguments. */
  startNode(node, wrapper = []) {
    const [program, ...args] = [...wrapper, ...node.command];
    // This makes the node exit when the test does.
    const env = { ...this.#env(), TRIREME_PARENT: String(process.pid) };
    this.#started.set(node.id, spawn(program, args, { env, stdio: ["pipe", "ignore", "ignore"] }));
  }

  /** Kills everything and deletes the data. The children of `up` die with it. */
  async stop() {
    const running = [this.#up, ...this.#started.values()].filter(
      (child) => child.exitCode === null && !child.signalCode,
    );
    await Promise.all(running.map((child) => child.kill("SIGKILL") && once(child, "exit")));
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 10 });
  }
}
