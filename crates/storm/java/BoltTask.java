package squall.storm;

import java.nio.ByteBuffer;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.storm.Config;
import org.apache.storm.Constants;
import org.apache.storm.hooks.info.BoltAckInfo;
import org.apache.storm.hooks.info.BoltExecuteInfo;
import org.apache.storm.hooks.info.BoltFailInfo;
import org.apache.storm.task.IBolt;
import org.apache.storm.task.IOutputCollector;
import org.apache.storm.task.OutputCollector;
import org.apache.storm.tuple.MessageId;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.TupleImpl;
import org.apache.storm.tuple.Values;
import org.apache.storm.utils.Utils;
import org.slf4j.LoggerFactory;

/** Runs a bolt. Storm's builder has already wrapped basic, windowed and stateful bolts in this interface. */
final class BoltTask extends Task implements IOutputCollector {
    /** Names a token that the slot holds. It has an owner because some bolts share one collector among their tasks. */
    private static final class Token extends MessageId {
        final BoltTask owner;
        final long id;

        Token(BoltTask owner, long id) {
            super(Map.of(id, (long) owner.place.task()));
            this.owner = owner;
            this.id = id;
        }
    }

    private final Codec codec = new Codec(worker.handoff, context);
    /** A metrics consumer gets no ticks. */
    private final int tickSeconds = Utils.isSystemId(place.component()) ? 0 : Job.number(conf, Config.TOPOLOGY_TICK_TUPLE_FREQ_SECS, 0);
    private long nextTick;
    /** The total time of the ticks, without their waits for the slot. */
    private long tickNanos;
    private boolean hasMissedObject;
    private IBolt bolt;

    BoltTask(Worker worker, Worker.Place place, Outbox outbox) {
        super(worker, place, outbox);
    }

    @Override
    void open(Object component) {
        Thread own = Thread.currentThread();
        outbox.exempt(thread -> thread != own);

        bolt = (IBolt) component;
        bolt.prepare(conf, context, new OutputCollector(this));
        nextTick = System.nanoTime() + TimeUnit.SECONDS.toNanos(tickSeconds);
    }

    @Override
    long step() {
        if (tickSeconds <= 0) {
            return Long.MAX_VALUE;
        }

        long overdue = System.nanoTime() - nextTick;
        if (overdue < 0) {
            return -overdue;
        }

        int system = (int) Constants.SYSTEM_TASK_ID;
        long began = workNanos();
        execute(new TupleImpl(context, new Values(tickSeconds), Constants.SYSTEM_COMPONENT_ID, system, Constants.SYSTEM_TICK_STREAM_ID));
        tickNanos += workNanos() - began;

        // Missed ticks are skipped, so that slow ticks leave time for tuples.
        long period = TimeUnit.SECONDS.toNanos(tickSeconds);
        nextTick += period * (1 + (System.nanoTime() - nextTick) / period);
        return 0;
    }

    @Override
    void receive(ByteBuffer batch) {
        long began = workNanos();
        while (batch.hasRemaining() && !isAborted()) {
            long id = batch.getLong();
            Worker.Place source = worker.place(batch.getChar());
            String stream = source.streams().get(batch.getChar());

            List<Object> values;
            try {
                values = codec.read(batch);
            } catch (Codec.LeftBehind e) {
                drop(id, "a " + e.getMessage() + " from " + source.component() + " stayed in the JVM that this task has left");
                continue;
            } catch (RuntimeException e) {
                String tuple = "a tuple from stream " + stream + " of " + source.component();
                throw new IllegalStateException("cannot read " + tuple + "; register Kryo serializers for its classes", e);
            }

            MessageId message = id == 0 ? MessageId.makeUnanchored() : new Token(this, id);
            execute(new TupleImpl(context, values, source.component(), source.task(), stream, message));
            step();
        }
        outbox.done(Math.max(workNanos() - began, 0));
    }

    /** Returns a clock that stands still during ticks and back-pressure. */
    private long workNanos() {
        return System.nanoTime() - outbox.waitedNanos() - tickNanos;
    }

    /** Fails a tuple that has arrived without one of its objects. Reports it if nobody will replay it. */
    private void drop(long id, String cause) {
        if (id == 0) {
            outbox.signal(Link.LOST, "an untracked tuple was lost: " + cause);
            return;
        }

        outbox.add(Outbox.FAIL, id);
        if (!hasMissedObject) {
            hasMissedObject = true;
            LoggerFactory.getLogger(BoltTask.class).info("failing the tuples in flight: {}", cause);
        }
    }

    private void execute(TupleImpl tuple) {
        outbox.awaitRoom();
        if (samples.takesNext()) {
            tuple.setProcessSampleStartTime(System.currentTimeMillis());
        }

        countCall();
        bolt.execute(tuple);
        countCall();

        long millis = Samples.age(tuple);
        if (millis != Samples.NOT_SAMPLED) {
            samples.builtIn.boltExecuteTuple(tuple.getSourceComponent(), tuple.getSourceStreamId(), millis);
        }
        if (!context.getHooks().isEmpty()) {
            new BoltExecuteInfo(tuple, place.task(), millis).applyOn(context);
        }
    }

    @Override
    void emitMetrics(List<Object> values) {
        emitter.emit(Constants.METRICS_STREAM_ID, null, NO_IDS, values);
    }

    @Override
    void close() {
        bolt.cleanup();
    }

    @Override
    public List<Integer> emit(String stream, Collection<Tuple> anchors, List<Object> values) {
        return emit(stream, null, anchors, values);
    }

    @Override
    public void emitDirect(int task, String stream, Collection<Tuple> anchors, List<Object> values) {
        emit(stream, task, anchors, values);
    }

    private List<Integer> emit(String stream, Integer direct, Collection<Tuple> anchors, List<Object> values) {
        if (anchors == null) {
            return emitter.emit(stream, direct, NO_IDS, values);
        }

        // The entries of untracked anchors stay 0, which names no token.
        long[] ids = new long[anchors.size()];
        int count = 0;
        BoltTask owner = this;
        for (Tuple anchor : anchors) {
            if (anchor.getMessageId() instanceof Token token) {
                if (token.owner != owner && (count > 0 || !token.owner.place.component().equals(place.component()))) {
                    throw new IllegalArgumentException("the anchors of a tuple must be input of one task of this bolt");
                }
                owner = token.owner;
                ids[count++] = token.id;
            }
        }
        return owner.emitter.emit(stream, direct, ids, values);
    }

    @Override
    public void ack(Tuple tuple) {
        report(Outbox.ACK, tuple);

        long millis = Samples.age(tuple);
        if (millis != Samples.NOT_SAMPLED) {
            samples.builtIn.boltAckedTuple(tuple.getSourceComponent(), tuple.getSourceStreamId(), millis);
        }
        if (!context.getHooks().isEmpty()) {
            new BoltAckInfo(tuple, place.task(), millis).applyOn(context);
        }
    }

    @Override
    public void fail(Tuple tuple) {
        report(Outbox.FAIL, tuple);

        long millis = Samples.age(tuple);
        if (millis != Samples.NOT_SAMPLED) {
            samples.builtIn.boltFailedTuple(tuple.getSourceComponent(), tuple.getSourceStreamId());
        }
        new BoltFailInfo(tuple, place.task(), millis).applyOn(context);
    }

    @Override
    public void resetTimeout(Tuple tuple) {
        // A call that extends its tuple is not stuck.
        markProgress();
        report(Outbox.EXTEND, tuple);
    }

    private static void report(byte outcome, Tuple tuple) {
        if (tuple.getMessageId() instanceof Token token) {
            token.owner.outbox.add(outcome, token.id);
        }
    }
}
