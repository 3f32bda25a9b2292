//! How fast a group does what is more than sending: messages with a time, pops, and many groups. For
//! transactions there is the example `transactions`.
//!
//! `cargo run --release -p client --example figures -- WHAT [NAMESRV] [COUNT]
//! [IN_FLIGHT]`, by default `127.0.0.1:9876 100000 256`. WHAT is one of
//!
//! * `waiting`: COUNT messages that are to come in a day, for what they cost memory and a restart;
//! * `later`: COUNT messages that are to come within the next ten seconds and more, 10,000 a second, and how
//!   late they are;
//! * `pop`: COUNT messages sent in batches, then popped and acknowledged by 32;
//! * `groups`: COUNT consumer groups.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use client::protocol::{Command, RequestCode};
use client::{
    Admin, ClientConfig, Consume, ConsumeFrom, Message, PopConsumer, Producer, PushConsumer, ReceivedMessage,
};
use tokio::sync::mpsc;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const BODY: Bytes = Bytes::from_static(&[b'x'; 256]);
/// Messages that are to come later are due so many a second.
const DUE_A_SECOND: u64 = 10_000;
/// The first of them is due after so long, for all to be sent by then.
const AHEAD: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// What to do how often, and where.
#[derive(Clone)]
struct Job {
    namesrv: String,
    count: u64,
    in_flight: u64,
    next: Arc<AtomicU64>,
}

impl Job {
    fn config(&self) -> ClientConfig {
        ClientConfig::from(self.namesrv.as_str())
    }

    /// The number of the next one, while there is one.
    fn take(&self) -> Option<u64> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        (number < self.count).then_some(number)
    }

    /// Runs `work` as often as is in flight, and says how fast the whole was.
    async fn run<W, F>(&self, what: &str, work: W) -> Outcome<()>
    where
        W: Fn(Self) -> F,
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        let begun = now();
        let workers: Vec<_> = (0..self.in_flight).map(|_| tokio::spawn(work(self.clone()))).collect();
        for worker in workers {
            worker.await??;
        }
        let seconds = begun.elapsed().as_secs_f64();
        println!("{what}: {} in {seconds:.1} s, {:.0} a second", self.count, self.count as f64 / seconds);
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "an example measures by the machine's own clock")]
fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "an example measures by the machine's own clock")]
fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, default: u64| args.get(at).map_or(Ok(default), |text| text.parse());
    let job = Job {
        namesrv: args.get(1).cloned().unwrap_or_else(|| "127.0.0.1:9876".to_owned()),
        count: number(2, 100_000)?,
        in_flight: number(3, 256)?.max(1),
        next: Arc::default(),
    };
    match args.first().map(String::as_str) {
        Some("waiting") => send(&job, "waiting", |message, _| message.with_delay(DAY)).await,
        Some("later") => later(&job).await,
        Some("pop") => pop(&job).await,
        Some("groups") => groups(&job).await,
        _ => Err("one of waiting, later, pop, groups".into()),
    }
}

/// Sends all messages of a job, each as `prepare` makes it.
async fn send<P>(job: &Job, what: &str, prepare: P) -> Outcome<()>
where
    P: Fn(Message, u64) -> Message + Copy + Send + Sync + 'static,
{
    let producer = Arc::new(Producer::builder("figures_producers", job.config()).start().await?);
    producer.send(Message::new("FiguresLater", BODY)).await?;
    let work = |job: Job| {
        let producer = Arc::clone(&producer);
        async move {
            while let Some(number) = job.take() {
                producer.send(prepare(Message::new("FiguresLater", BODY), number)).await?;
            }
            Ok(())
        }
    };
    job.run(what, work).await?;
    producer.shutdown().await;
    Ok(())
}

async fn later(job: &Job) -> Outcome<()> {
    let (told, mut came) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(format!("figures_later_{}", wall_ms()), job.config())
        .subscribe("FiguresLater", "due")
        .consume_from(ConsumeFrom::Last)
        .start(move |message: Arc<ReceivedMessage>| {
            let due = message.property("due").and_then(|due| due.parse::<u64>().ok());
            let _ = told.send(due.map_or(0, |due| wall_ms() as i64 - due as i64));
            async { Consume::Success }
        })
        .await?;
    let first = wall_ms() + AHEAD.as_millis() as u64;
    let due_in_turn = move |message: Message, number| {
        let due = first + number * 1_000 / DUE_A_SECOND;
        message.with_tag("due").with_delivery_at(due).with_property("due", due.to_string())
    };
    send(job, "sent to come later", due_in_turn).await?;
    let mut late_ms = Vec::new();
    while (late_ms.len() as u64) < job.count {
        late_ms.push(tokio::time::timeout(2 * AHEAD, came.recv()).await?.ok_or("the consumer is gone")?);
    }
    late_ms.sort_unstable();
    let at = |percent: usize| late_ms[(late_ms.len() - 1) * percent / 100];
    println!("ms late: least {}, p50 {}, p99 {}, most {}", at(0), at(50), at(99), at(100));
    consumer.shutdown().await;
    Ok(())
}

async fn pop(job: &Job) -> Outcome<()> {
    let topic = format!("FiguresPop{}", wall_ms());
    let producer = Producer::builder("figures_producers", job.config()).start().await?;
    for at in (0..job.count).step_by(100) {
        let batch = (at..job.count.min(at + 100)).map(|_| Message::new(&topic, BODY)).collect();
        producer.send_batch(batch).await?;
    }
    producer.shutdown().await;
    let workers = PopConsumer::builder("figures_workers", job.config()).consume_from(ConsumeFrom::First);
    let worker = Arc::new(workers.start().await?);
    let done = Arc::new(AtomicU64::new(0));
    let work = |job: Job| {
        let (worker, done, topic) = (Arc::clone(&worker), Arc::clone(&done), topic.clone());
        async move {
            while done.load(Ordering::Relaxed) < job.count {
                let messages = worker.pop(&topic, Duration::ZERO).await?;
                worker.ack_all(&messages).await?;
                done.fetch_add(messages.len() as u64, Ordering::Relaxed);
            }
            Ok(())
        }
    };
    // A pop takes up to 32: more callers than queues and a few would find nothing.
    let job = Job { in_flight: job.in_flight.min(16), ..job.clone() };
    job.run("popped and acknowledged", work).await
}

/// Each group with a member that tells its subscription, as consumers do; so it has a retry topic too.
async fn groups(job: &Job) -> Outcome<()> {
    let producer = Producer::builder("figures_producers", job.config()).start().await?;
    producer.send(Message::new("FiguresLater", BODY)).await?;
    producer.shutdown().await;
    let admin = Arc::new(Admin::start(job.config()).await?);
    let leaders = admin.leaders_of_topic("FiguresLater").await?;
    let work = |job: Job| {
        let (admin, leaders) = (Arc::clone(&admin), leaders.clone());
        async move {
            while let Some(number) = job.take() {
                for (_, leader) in &leaders {
                    let heartbeat = Command::request(RequestCode::HEART_BEAT).with_body(heartbeat(number));
                    admin.ask_at(leader, heartbeat).await?;
                }
            }
            Ok(())
        }
    };
    job.run("consumer groups", work).await?;
    admin.shutdown().await;
    Ok(())
}

fn heartbeat(number: u64) -> String {
    let subscription = r#"{"topic":"FiguresLater","subString":"*","tagsSet":[],"codeSet":[],"subVersion":1,"expressionType":"TAG"}"#;
    format!(
        r#"{{"clientID":"member-{number}","producerDataSet":[],"consumerDataSet":[{{"groupName":"figures_group_{number}","consumeType":"CONSUME_PASSIVELY","messageModel":"CLUSTERING","consumeFromWhere":"CONSUME_FROM_LAST_OFFSET","unitMode":false,"subscriptionDataSet":[{subscription}]}}]}}"#
    )
}
