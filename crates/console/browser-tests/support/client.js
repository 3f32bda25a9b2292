// A minimal RocketMQ client. Unlike a real one, it sends whatever bytes and names a test asks for.

import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { connect } from "node:net";

import { TIMEOUT_MS } from "./wait.js";

const CODES = { send: 10, pull: 11, commit: 15, createTopic: 17, heartbeat: 34, sendBack: 36, createGroup: 200 };
const RUNNING_INFO_CODE = 307;
const RESPONSE_FLAG = 1;
/** The protocol's number for RocketMQ 5.3.1. */
const VERSION = 475;

export class Client {
  #socket;
  #received = Buffer.alloc(0);
  #pending = new Map();
  #nextOpaque = 0;
  /** The queues that it reports as its own. With `null`, it hangs instead. */
  queues = [];

  /** Connects to a node or a proxy at `host:port`. `language` is what the client claims to be written in. */
  static async connect(addr, language = "JAVA") {
    const [host, port] = addr.split(":");
    const client = Object.assign(new Client(), { language });
    client.#socket = connect({ host, port: Number(port), noDelay: true });
    await once(client.#socket, "connect");
    // After an error, the pending calls time out.
    client.#socket.on("data", (data) => client.#onData(data)).on("error", () => {});
    return client;
  }

  #onData(data) {
    let bytes = Buffer.concat([this.#received, data]);
    while (bytes.length >= 4 && bytes.length >= 4 + bytes.readUInt32BE(0)) {
      const header = JSON.parse(bytes.subarray(8, 8 + bytes.readUIntBE(5, 3)));
      if (header.flag & RESPONSE_FLAG) this.#pending.get(header.opaque)?.(header);
      else if (header.code === RUNNING_INFO_CODE && this.queues) this.#reportQueues(header.opaque);
      bytes = bytes.subarray(4 + bytes.readUInt32BE(0));
    }
    this.#received = bytes;
  }

  #reportQueues(opaque) {
    // As in RocketMQ's JSON, the keys are objects.
    const table = this.queues.map((queue) => `${JSON.stringify(queue)}:{}`);
    const response = { code: 0, language: this.language, version: VERSION, opaque, flag: RESPONSE_FLAG };
    this.#write(response, `{"mqTable":{${table.join(",")}}}`);
  }

  #write(command, body) {
    const [header, content, lengths] = [Buffer.from(JSON.stringify(command)), Buffer.from(body), Buffer.alloc(8)];
    lengths.writeUInt32BE(4 + header.length + content.length, 0);
    lengths.writeUInt32BE(header.length, 4);
    this.#socket.write(Buffer.concat([lengths, header, content]));
  }

  /** Sends a request, and returns the fields of its response. Throws unless the code is one of `expected`. */
  async #call(name, fields, body = "", expected = [0]) {
    const opaque = this.#nextOpaque++;
    const extFields = Object.fromEntries(Object.entries(fields).map(([key, value]) => [key, String(value)]));
    const request = { code: CODES[name], language: this.language, version: VERSION, opaque, flag: 0, extFields };
    this.#write(request, body);
    const response = await new Promise((resolve) => {
      const timer = setTimeout(() => resolve({ remark: "timed out" }), TIMEOUT_MS).unref();
      this.#pending.set(opaque, (header) => resolve(header, clearTimeout(timer)));
    });
    this.#pending.delete(opaque);
    if (!expected.includes(response.code))
      throw new Error(`${name} failed with code ${response.code}: ${response.remark}`);
    return response.extFields;
  }

  createTopic(topic, queues = 1) {
    const fields = {
      readQueueNums: queues,
      writeQueueNums: queues,
      perm: 6,
      topicFilterType: "SINGLE_TAG",
      order: false,
    };
    return this.#call("createTopic", { topic, defaultTopic: "TBW102", ...fields });
  }

  createGroup(groupName) {
    return this.#call("createGroup", {}, JSON.stringify({ groupName }));
  }

  /** Returns the message's unique `id`, its `queueOffset` and its `commitlogOffset`. */
  async send(topic, body, properties = {}, queueId = 0) {
    const id = randomBytes(16).toString("hex").toUpperCase();
    const encoded = Object.entries({ ...properties, UNIQ_KEY: id }).map(([name, value]) => `${name}\x01${value}\x02`);
    const fields = { producerGroup: "browser_tests", topic, defaultTopic: "TBW102", defaultTopicQueueNums: 1, queueId };
    const sent = await this.#call(
      "send",
      { ...fields, sysFlag: 0, bornTimestamp: Date.now(), flag: 0, properties: encoded.join("") },
      body,
    );
    return { id, queueOffset: Number(sent.queueOffset), commitlogOffset: BigInt(`0x${sent.msgId.slice(-16)}`) };
  }

  /** Joins a consumer group, for as long as the connection is open. */
  subscribe(clientID, groupName, topic, subString = "*") {
    const tagsSet = subString === "*" ? [] : subString.split("||").map((tag) => tag.trim());
    const subscription = {
      topic,
      subString,
      tagsSet,
      codeSet: tagsSet.map(javaHash),
      subVersion: Date.now(),
      expressionType: "TAG",
    };
    const consumer = {
      groupName,
      consumeType: "CONSUME_PASSIVELY",
      messageModel: "CLUSTERING",
      consumeFromWhere: "CONSUME_FROM_FIRST_OFFSET",
    };
    const consumerDataSet = [{ ...consumer, subscriptionDataSet: [subscription] }];
    return this.#call("heartbeat", {}, JSON.stringify({ clientID, consumerDataSet, producerDataSet: [] }));
  }

  /** Joins a producer group. */
  announceProducer(clientID, groupName) {
    return this.#call(
      "heartbeat",
      {},
      JSON.stringify({ clientID, consumerDataSet: [], producerDataSet: [{ groupName }] }),
    );
  }

  /** Pulls and discards up to 32 messages, and returns the next offset. */
  async pull(consumerGroup, topic, queueId, queueOffset) {
    const subscription = { sysFlag: 4, subscription: "*", subVersion: 0, expressionType: "TAG" };
    const fields = {
      consumerGroup,
      topic,
      queueId,
      queueOffset,
      maxMsgNums: 32,
      commitOffset: 0,
      suspendTimeoutMillis: 0,
    };
    const [found, noNewMessage] = [0, 19];
    return Number(
      (await this.#call("pull", { ...fields, ...subscription }, "", [found, noNewMessage])).nextBeginOffset,
    );
  }

  commit(consumerGroup, topic, queueId, commitOffset) {
    return this.#call("commit", { consumerGroup, topic, queueId, commitOffset });
  }

  /** Moves a message that `send` returned to the group's dead-letter queue. */
  deadLetter(group, { id, commitlogOffset }) {
    return this.#call("sendBack", {
      group,
      offset: commitlogOffset,
      delayLevel: -1,
      originMsgId: id,
      maxReconsumeTimes: 16,
    });
  }

  close() {
    this.#socket.destroy();
  }
}

function javaHash(text) {
  return text.split("").reduce((hash, unit) => (Math.imul(hash, 31) + unit.charCodeAt(0)) | 0, 0);
}
