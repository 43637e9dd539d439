import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.HashMap;
import java.util.Map;
import java.util.Random;
import java.util.stream.Collectors;
import org.apache.storm.Config;
import org.apache.storm.StormSubmitter;
import org.apache.storm.spout.SpoutOutputCollector;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseRichSpout;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Values;

/** Counts words with acks. Takes a file for its progress, the number of workers, and words per second or 0. */
public final class WordCount {
    private static final int WORDS_PER_SENTENCE = 8;

    private WordCount() {}

    public static void main(String[] args) throws Exception {
        int workers = Integer.parseInt(args[1]);
        long rate = Long.parseLong(args[2]);
        long pause = rate == 0 ? 0 : 1_000_000_000L * WORDS_PER_SENTENCE * workers / rate;

        TopologyBuilder builder = new TopologyBuilder();
        builder.setSpout("sentences", new Sentences(args[0], pause), workers);
        builder.setBolt("split", (sentence, out) -> {
            for (String word : sentence.getString(0).split(" ")) {
                out.emit(new Values(word));
            }
        }, workers, "word").shuffleGrouping("sentences");

        Map<String, Long> counts = new HashMap<>();
        builder.setBolt("count", (word, out) -> {
            out.emit(new Values(word.getString(0), counts.merge(word.getString(0), 1L, Long::sum)));
        }, workers, "word", "count").fieldsGrouping("split", new Fields("word"));

        Config conf = new Config();
        conf.setNumWorkers(workers);
        conf.setMaxSpoutPending(2_000);
        StormSubmitter.submitTopology("words", conf, builder.createTopology());
    }

    /** Appends the time, the newly acked words and its process to a file, at most ten times a second. */
    private static final class Sentences extends BaseRichSpout {
        private static final long serialVersionUID = 1;

        private final String file;
        private final long pauseNanos;
        private final String[] sentences = new String[4_096];
        private transient SpoutOutputCollector out;
        private long emitted;
        private long acked;
        private long dueNanos;
        private long reportedMillis;

        Sentences(String file, long pauseNanos) {
            this.file = file;
            this.pauseNanos = pauseNanos;
        }

        @Override
        public void open(Map<String, Object> conf, TopologyContext context, SpoutOutputCollector out) {
            this.out = out;
            dueNanos = System.nanoTime();

            Random random = new Random(context.getThisTaskIndex());
            for (int i = 0; i < sentences.length; i++) {
                sentences[i] = random.ints(WORDS_PER_SENTENCE, 0, 10_000).mapToObj(n -> "w" + n).collect(Collectors.joining(" "));
            }
        }

        @Override
        public void nextTuple() {
            if (pauseNanos > 0) {
                long now = System.nanoTime();
                if (now < dueNanos) {
                    return;
                }
                // After an outage, a burst from some spouts must not look like the recovery of all.
                dueNanos = Math.max(dueNanos + pauseNanos, now - 200_000_000);
            }
            out.emit(new Values(sentences[(int) (emitted % sentences.length)]), emitted++);
        }

        @Override
        public void ack(Object id) {
            acked += WORDS_PER_SENTENCE;
            long now = System.currentTimeMillis();
            if (now - reportedMillis < 100) {
                return;
            }

            try {
                Files.writeString(Path.of(file), now + " " + acked + " " + ProcessHandle.current().pid() + "\n", StandardOpenOption.APPEND);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
            acked = 0;
            reportedMillis = now;
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("sentence"));
        }
    }
}
