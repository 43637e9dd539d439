package squall.storm;

import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;

/**
 * Holds the objects of tuples between two tasks of this JVM, while the tuples pass through the slot.
 *
 * <p>The slot's queues bound these ones, and keep their order.
 */
final class Handoff {
    /** Names a tuple. `stream` is a random ID for one stream of one instance of a task, so no other JVM knows it. */
    record Ticket(long stream, long number) {}

    private record Parcel(long number, Object[] values) {}

    /** The parcels of each local task, by stream. */
    private final Map<Integer, Map<Long, Queue<Parcel>>> waiting = new ConcurrentHashMap<>();

    void add(int task) {
        waiting.put(task, new ConcurrentHashMap<>());
    }

    void remove(int task) {
        waiting.remove(task);
    }

    boolean isLocal(int task) {
        return waiting.containsKey(task);
    }

    /** Keeps a tuple's values for a receiver, unless that runs in another JVM. */
    void put(int task, Ticket ticket, Object[] values) {
        Map<Long, Queue<Parcel>> streams = waiting.get(task);
        if (streams != null) {
            streams.computeIfAbsent(ticket.stream, id -> new ConcurrentLinkedQueue<>()).add(new Parcel(ticket.number, values));
        }
    }

    /** Returns a tuple's values, or null if they were not kept for this task. */
    Object[] take(int task, Ticket ticket) {
        Queue<Parcel> parcels = waiting.getOrDefault(task, Map.of()).get(ticket.stream);
        if (parcels == null) {
            return null;
        }

        // The tuples of earlier parcels went to the task's previous slot, while the task was preparing to move here.
        for (Parcel next = parcels.peek(); next != null && next.number <= ticket.number; next = parcels.peek()) {
            parcels.remove();
            if (next.number == ticket.number) {
                return next.values;
            }
        }
        return null;
    }
}
