// The data of a small shop: three topics, groups that keep up or lag, and dead letters.

const QUEUES = 4;
const TOPICS = {
  orders: {
    tags: ["created", "created", "paid", "cancelled"],
    body: (n) => ({ sku: `SKU-${1040 + ((n * 37) % 211)}`, quantity: 1 + (n % 3) }),
  },
  payments: {
    tags: ["card", "card", "wallet"],
    body: (n) => ({ amount: (990 + ((n * 731) % 18_000)) / 100, currency: "EUR" }),
  },
  shipments: {
    tags: ["packed", "dispatched"],
    body: (n) => ({ carrier: ["post", "courier"][n % 2], weightGrams: 200 + ((n * 53) % 1_800) }),
  },
};
/** Each group's topic, its members' languages, and whether it keeps up. */
const GROUPS = {
  billing: { topic: "payments", languages: ["JAVA", "JAVA"], keepsUp: true },
  fulfillment: { topic: "orders", languages: ["JAVA", "GO"], keepsUp: true },
  notifications: { topic: "shipments", languages: ["PYTHON"], keepsUp: true },
  analytics: { topic: "orders", languages: ["GO"], keepsUp: false },
};

export class Shop {
  #client;
  #heartbeats = [];
  #nextOrder = 48_200;
  /** The consumer offsets, by group and queue. */
  #offsets = Object.fromEntries(Object.keys(GROUPS).map((group) => [group, Array(QUEUES).fill(0)]));

  /** `connect(language)` returns a new client. */
  static async seed(connect) {
    const shop = new Shop();
    const client = (shop.#client = await connect("JAVA"));
    shop.#heartbeats.push(() => client.announceProducer("10.0.4.11@checkout", "checkout"));
    for (const topic of Object.keys(TOPICS)) await client.createTopic(topic, QUEUES);
    let host = 20;
    for (const [group, { topic, languages }] of Object.entries(GROUPS)) {
      await client.createGroup(group);
      for (const language of languages) {
        const [member, id] = [await connect(language), `10.0.4.${++host}@${group}`];
        shop.#heartbeats.push(() => member.subscribe(id, group, topic));
      }
    }
    await shop.sendHeartbeats();
    await shop.trade(16);
    await shop.#consume("analytics");
    /** An order that `fulfillment` has consumed, and `analytics` has not. */
    shop.order = await shop.#send("orders", shop.#nextOrder++);
    /** Payments that `billing` has given up on. */
    shop.deadLetters = [];
    for (let count = 0; count < 5; count++) {
      const payment = await shop.#send("payments", shop.#nextOrder++);
      await client.deadLetter("billing", payment);
      shop.deadLetters.push(payment);
    }
    await shop.trade(8);
    return shop;
  }

  /** The group forgets a client after two minutes without a heartbeat. */
  async sendHeartbeats() {
    for (const send of this.#heartbeats) await send();
  }

  async #send(topic, number) {
    const { tags, body } = TOPICS[topic];
    const key = `order-${number}`;
    const properties = { TAGS: tags[number % tags.length], KEYS: key, region: number % 5 ? "eu-west" : "eu-north" };
    return {
      key,
      ...(await this.#client.send(
        topic,
        JSON.stringify({ order: number, ...body(number) }),
        properties,
        number % QUEUES,
      )),
    };
  }

  /** Reads every queue to its end. */
  async #consume(group) {
    const [{ topic }, offsets] = [GROUPS[group], this.#offsets[group]];
    const drain = async (_, queue) => {
      for (let previous; previous !== offsets[queue];) {
        previous = offsets[queue];
        offsets[queue] = await this.#client.pull(group, topic, queue, previous);
      }
      await this.#client.commit(group, topic, queue, offsets[queue]);
    };
    await Promise.all(offsets.map(drain));
  }

  /** Sends this many orders with their payments and shipments, and lets the healthy groups consume them. */
  async trade(orders) {
    const numbers = Array.from({ length: orders }, () => this.#nextOrder++);
    await Promise.all(numbers.flatMap((number) => Object.keys(TOPICS).map((topic) => this.#send(topic, number))));
    await Promise.all(
      Object.keys(GROUPS)
        .filter((group) => GROUPS[group].keepsUp)
        .map((group) => this.#consume(group)),
    );
  }
}
