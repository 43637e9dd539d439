package squall.storm;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.storm.Config;
import org.apache.storm.daemon.StormCommon;
import org.apache.storm.hooks.info.SpoutAckInfo;
import org.apache.storm.hooks.info.SpoutFailInfo;
import org.apache.storm.spout.ISpout;
import org.apache.storm.spout.ISpoutOutputCollector;
import org.apache.storm.spout.SpoutOutputCollector;

/** Runs a spout. Its message IDs stay here, and the slot knows them by number. */
final class SpoutTask extends Task implements ISpoutOutputCollector {
    private static final byte DEMAND = 'n';
    private static final byte ACTIVATE = 'v';
    /** The pause after a call that emitted nothing, as in Storm's default wait strategy. */
    private static final long IDLE_NANOS = 1_000_000;

    private final boolean hasAckers = StormCommon.hasAckers(worker.job.conf());
    private final int maxPending = Job.number(conf, Config.TOPOLOGY_MAX_SPOUT_PENDING, 0);
    private final Map<Long, Object> pending = new ConcurrentHashMap<>();
    private final AtomicLong lastId = new AtomicLong();
    private final AtomicLong emitted = new AtomicLong();
    /** The total number of tuples that the slot has asked for. */
    private long demand;
    private boolean isActive;
    private ISpout spout;

    SpoutTask(Worker worker, Worker.Place place, Outbox outbox) {
        super(worker, place, outbox);
    }

    @Override
    void open(Object component) {
        spout = (ISpout) component;
        spout.open(conf, context, new SpoutOutputCollector(this));
    }

    @Override
    long step() {
        long before = emitted.get();
        if (!isActive || before >= demand || (maxPending > 0 && pending.size() >= maxPending)) {
            outbox.flush();
            return Long.MAX_VALUE;
        }

        countCall();
        spout.nextTuple();
        countCall();
        if (emitted.get() > before) {
            return 0;
        }

        outbox.flush();
        return IDLE_NANOS;
    }

    /** Many spouts poll their source with a long sleep. */
    @Override
    boolean isResting(Thread.State state) {
        return state == Thread.State.TIMED_WAITING;
    }

    @Override
    void receive(ByteBuffer commands) {
        while (commands.hasRemaining()) {
            byte command = commands.get();
            long number = commands.getLong();

            countCall();
            switch (command) {
                case Outbox.ACK -> ack(pending.remove(number));
                case Outbox.FAIL -> fail(pending.remove(number));
                case Outbox.DONE -> outbox.done();
                case DEMAND -> demand = number;
                case ACTIVATE -> setActive(number != 0);
                default -> throw new IllegalStateException("unknown command " + command);
            }
            countCall();
        }
    }

    private void setActive(boolean active) {
        if (active && !isActive) {
            spout.activate();
        } else if (!active && isActive) {
            spout.deactivate();
        }
        isActive = active;
    }

    private void ack(Object message) {
        spout.ack(message);
        if (!context.getHooks().isEmpty()) {
            new SpoutAckInfo(message, place.task(), null).applyOn(context);
        }
    }

    private void fail(Object message) {
        spout.fail(message);
        new SpoutFailInfo(message, place.task(), null).applyOn(context);
    }

    @Override
    void close() {
        // A spout that took these messages from a queue can then return them.
        List.copyOf(pending.values()).forEach(this::fail);
        setActive(false);
        spout.close();
    }

    @Override
    public List<Integer> emit(String stream, List<Object> values, Object message) {
        return emit(stream, null, values, message);
    }

    @Override
    public void emitDirect(int task, String stream, List<Object> values, Object message) {
        emit(stream, task, values, message);
    }

    private List<Integer> emit(String stream, Integer direct, List<Object> values, Object message) {
        long id = message != null && hasAckers ? lastId.incrementAndGet() : 0;
        if (id != 0) {
            pending.put(id, message);
        }

        List<Integer> receivers;
        try {
            receivers = emitter.emit(stream, direct, id == 0 ? NO_IDS : new long[] {id}, values);
        } catch (IllegalArgumentException e) {
            pending.remove(id);
            throw e;
        }
        emitted.incrementAndGet();

        if (message != null && !hasAckers) {
            ack(message);
        }
        return receivers;
    }

    @Override
    public long getPendingCount() {
        return pending.size();
    }
}
