// Drives the Node SDK with JSON commands; see the README of the gRPC conformance tests.

import { Buffer } from "node:buffer";
import process from "node:process";
import { createInterface } from "node:readline";

import {
  ConsumeResult,
  ConsumeResultSuspend,
  FilterExpression,
  LitePushConsumerImpl,
  OffsetOption,
  Producer,
  PushConsumer,
  SimpleConsumer,
} from "rocketmq-client-nodejs";
import definitions from "rocketmq-client-nodejs/proto/apache/rocketmq/v2/definition_pb.js";

/** @import { MessageOptions, MessageView, SendReceipt } from "rocketmq-client-nodejs" */
/** @typedef {Record<string, any>} Json */

const { FilterType, TransactionResolution } = definitions;
const RESOLUTIONS = new Map([
  ["commit", TransactionResolution.COMMIT],
  ["rollback", TransactionResolution.ROLLBACK],
]);
/** @type {Record<string, (value: number) => OffsetOption>} */
const STARTS = {
  last: () => OffsetOption.LAST_OFFSET,
  min: () => OffsetOption.MIN_OFFSET,
  max: () => OffsetOption.MAX_OFFSET,
  offset: OffsetOption.ofOffset,
  tail_n: OffsetOption.ofTailN,
  timestamp: OffsetOption.ofTimestamp,
};

/** @type {Map<string, Producer | SimpleConsumer | PushConsumer>} */
const clients = new Map();
/** @type {Map<string, ReturnType<Producer["beginTransaction"]>>} */
const transactions = new Map();
/** @type {Map<number, MessageView>} The messages that simple consumers received, by delivery number. */
const received = new Map();
/** @type {Map<number, (result: ConsumeResult) => void>} The waiting listeners, by delivery number. */
const listeners = new Map();
let deliveries = 0;

/** @param {Json} line */
function emit(line) {
  process.stdout.write(`${JSON.stringify(line)}\n`);
}

/**
 * @template K, V
 * @param {Map<K, V>} map
 * @param {K} key
 */
function find(map, key) {
  const value = map.get(key);
  if (value === undefined) throw new Error(`${key} is unknown`);
  return value;
}

/**
 * @template T
 * @param {Json} command
 * @param {new (options: any) => T} kind
 * @returns {T}
 */
function clientOf(command, kind) {
  const client = find(clients, command.client);
  if (!(client instanceof kind)) throw new Error(`${command.client} is not a ${kind.name}`);
  return client;
}

/** @param {Json} command */
function connection({ endpoints, access_key: accessKey, secret_key: accessSecret }) {
  return { endpoints, namespace: "", sessionCredentials: accessKey ? { accessKey, accessSecret } : undefined };
}

/** @param {Json} command */
function subscription(command) {
  const filter = new FilterExpression(command.filter, command.filter_type === "sql" ? FilterType.SQL : FilterType.TAG);
  return { ...connection(command), consumerGroup: command.group, subscriptions: new Map([[command.topic, filter]]) };
}

/**
 * @param {Json} fields
 * @returns {MessageOptions}
 */
function toMessage(fields) {
  return {
    topic: fields.topic,
    body: Buffer.from(fields.body, "base64"),
    keys: fields.keys,
    properties: new Map(Object.entries(fields.properties)),
    tag: fields.tag ?? undefined,
    messageGroup: fields.message_group ?? undefined,
    deliveryTimestamp: fields.deliver_at_ms ? new Date(fields.deliver_at_ms) : undefined,
    priority: fields.priority ?? undefined,
    liteTopic: fields.lite_topic ?? undefined,
  };
}

/** @param {MessageView} message */
function describe(message) {
  if (message.corrupted) throw new Error(`the digest of message ${message.messageId} does not match its body`);
  return {
    delivery: ++deliveries,
    message_id: message.messageId,
    attempt: message.deliveryAttempt,
    queue_offset: message.offset,
    topic: message.topic,
    body: message.body.toString("base64"),
    keys: message.keys,
    properties: Object.fromEntries(message.properties),
    // The SDK reports "" or 0 for an absent value.
    tag: message.tag || null,
    message_group: message.messageGroup || null,
    priority: message.priority || null,
    lite_topic: message.liteTopic || null,
    deliver_at_ms: message.deliveryTimestamp?.getTime(),
  };
}

/** @param {SendReceipt} receipt */
function toReceipt(receipt) {
  return { message_id: receipt.messageId, recall_handle: receipt.recallHandle || null };
}

/**
 * @param {Json} command
 * @param {Producer | SimpleConsumer | PushConsumer} client
 */
async function start(command, client) {
  await client.startup();
  clients.set(command.client, client);
}

/** @type {Record<string, (command: Json) => Promise<Json | void>>} */
const operations = {
  async producer(command) {
    /** @param {MessageView} message */
    async function check(message) {
      emit({ event: "check", client: command.client, message_id: message.messageId });
      const resolution = RESOLUTIONS.get(message.properties.get("check") ?? "");
      return resolution ?? TransactionResolution.TRANSACTION_RESOLUTION_UNSPECIFIED;
    }
    const checker = command.transactional ? { check } : undefined;
    await start(command, new Producer({ ...connection(command), topics: command.topics, checker }));
  },

  async simple(command) {
    await start(command, new SimpleConsumer({ ...subscription(command), awaitDuration: command.await_ms }));
  },

  async push(command) {
    /**
     * @param {MessageView} view
     * @returns {Promise<ConsumeResult>}
     */
    function consume(view) {
      const message = describe(view);
      emit({ event: "message", client: command.client, message });
      return new Promise((resolve) => listeners.set(message.delivery, resolve));
    }
    const options = { ...subscription(command), messageListener: { consume } };
    const consumer = command.lite
      ? new LitePushConsumerImpl({ ...options, bindTopic: command.topic })
      : new PushConsumer(options);
    await start(command, consumer);
  },

  async subscribe_lite(command) {
    const option = STARTS[command.start]?.(command.value);
    await clientOf(command, LitePushConsumerImpl).subscribeLite(command.lite_topic, option);
  },

  async unsubscribe_lite(command) {
    await clientOf(command, LitePushConsumerImpl).unsubscribeLite(command.lite_topic);
  },

  async close(command) {
    await find(clients, command.client).shutdown();
    clients.delete(command.client);
  },

  async send(command) {
    return toReceipt(await clientOf(command, Producer).send(toMessage(command.message)));
  },

  async prepare(command) {
    const producer = clientOf(command, Producer);
    const transaction = producer.beginTransaction();
    transactions.set(command.transaction, transaction);
    return toReceipt(await producer.send(toMessage(command.message), transaction));
  },

  async commit(command) {
    await find(transactions, command.transaction).commit();
  },

  async rollback(command) {
    await find(transactions, command.transaction).rollback();
  },

  async recall(command) {
    await clientOf(command, Producer).recallMessage(command.topic, command.recall_handle);
  },

  async receive(command) {
    const views = await clientOf(command, SimpleConsumer).receive(command.max, command.invisible_ms);
    const messages = views.map(describe);
    messages.forEach((message, i) => received.set(message.delivery, views[i]));
    return { messages };
  },

  async ack(command) {
    await clientOf(command, SimpleConsumer).ack(find(received, command.delivery));
  },

  async change_invisible(command) {
    const message = find(received, command.delivery);
    await clientOf(command, SimpleConsumer).changeInvisibleDuration(message, command.invisible_ms);
  },

  async settle(command) {
    const result = command.ok ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE;
    find(listeners, command.delivery)(command.suspend_ms ? ConsumeResultSuspend.of(command.suspend_ms) : result);
    listeners.delete(command.delivery);
  },
};

/**
 * An error with its status code and its causes.
 *
 * @param {unknown} error
 * @returns {string}
 */
function explain(error) {
  if (!(error instanceof Error)) return String(error);
  const code = "code" in error ? ` (code ${error.code})` : "";
  return `${error}${code}${error.cause ? `: ${explain(error.cause)}` : ""}`;
}

/** @param {Json} command */
async function execute(command) {
  try {
    emit({ id: command.id, ...(await operations[command.op](command)) });
  } catch (error) {
    emit({ id: command.id, error: explain(error) });
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  execute(JSON.parse(line));
}
// The SDK's timers would keep the process alive.
process.exit(0);
