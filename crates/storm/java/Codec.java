package squall.storm;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.tuple.Values;

/**
 * Encodes values so that they keep their Java types. `row.rs` lists the tags. It is not thread-safe.
 *
 * <p>An object is its tuple's {@link Handoff.Ticket}, followed by 1 and a copy, or by 0 and the name of its class.
 */
final class Codec {
    /** What a tuple carries for each of its objects. */
    enum Form {
        /** No task receives the tuple, so only taps see it. They show the class. */
        NAME,
        /** All receivers are in this JVM. If one moves meanwhile, the tuple fails and is replayed. */
        TICKET,
        /** All receivers are in this JVM, but nobody would replay the tuple. It has a copy if one can be made. */
        SPARE_COPY,
        /** A receiver is in another JVM. */
        COPY,
    }

    /** A tuple has left its JVM without a copy of an object. The message is the object's class. */
    static final class LeftBehind extends Exception {
        private static final long serialVersionUID = 1;

        LeftBehind(String className) {
            super(className, null, false, false);
        }
    }

    private static final int OBJECT_HEADER = 2 * Long.BYTES + 1;
    /** A spare copy must not make a tuple too large. */
    private static final int MAX_SPARE_BYTES = 4 << 20;
    /** A failed copy is slow, so its class gets no spare copies for this long. */
    private static final long SPARE_PAUSE_MILLIS = 10_000;

    private final Handoff handoff;
    private final int task;
    private final Copier copier;
    private final Map<Class<?>, Long> noSpareUntil = new HashMap<>();

    Codec(Handoff handoff, TopologyContext context) {
        this.handoff = handoff;
        task = context.getThisTaskId();
        copier = new Copier(context);
    }

    /** Writes a string, a number, bytes or null. Returns false for any other value. */
    static boolean writePlain(Object value, Outbox out) {
        if (value instanceof String text && isUnicode(text)) {
            bytes('s', text.getBytes(StandardCharsets.UTF_8), out);
        } else if (value == null) {
            number('n', 0, out);
        } else if (value instanceof Long it) {
            number('l', it, out);
        } else if (value instanceof Integer it) {
            number('i', it, out);
        } else if (value instanceof Short it) {
            number('h', it, out);
        } else if (value instanceof Byte it) {
            number('b', it, out);
        } else if (value instanceof Boolean it) {
            number('z', it ? 1 : 0, out);
        } else if (value instanceof Double it) {
            number('d', Double.doubleToRawLongBits(it), out);
        } else if (value instanceof Float it) {
            number('f', Double.doubleToRawLongBits(it), out);
        } else if (value instanceof byte[] it) {
            bytes('y', it, out);
        } else {
            return false;
        }
        return true;
    }

    void writeObject(Object value, Form form, Handoff.Ticket ticket, Outbox out) {
        if (form == Form.NAME) {
            writePlain("(" + value.getClass().getName() + ")", out);
            return;
        }

        byte[] copy = switch (form) {
            case COPY -> copier.write(value);
            case SPARE_COPY -> spareCopy(value);
            default -> null;
        };
        byte[] body = copy != null ? copy : value.getClass().getName().getBytes(StandardCharsets.UTF_8);

        int length = OBJECT_HEADER + body.length;
        ByteBuffer buffer = out.reserve(1 + Integer.BYTES + length).put((byte) 'o').putInt(length);
        buffer.putLong(ticket.stream()).putLong(ticket.number()).put((byte) (copy != null ? 1 : 0)).put(body);
    }

    private byte[] spareCopy(Object value) {
        Long until = noSpareUntil.get(value.getClass());
        if (until != null && System.currentTimeMillis() < until) {
            return null;
        }

        try {
            byte[] copy = copier.write(value);
            if (copy.length <= MAX_SPARE_BYTES) {
                return copy;
            }
        } catch (Uncopyable e) {
            // The receivers get the object itself.
        }
        noSpareUntil.put(value.getClass(), System.currentTimeMillis() + SPARE_PAUSE_MILLIS);
        return null;
    }

    /** Reads a tuple's values. It has consumed all of them even if it throws `LeftBehind`. */
    List<Object> read(ByteBuffer in) throws LeftBehind {
        Values values = new Values();
        Object[] originals = null;
        String missing = null;

        for (int left = in.getChar(); left > 0; left--) {
            byte tag = in.get();
            if (tag != 'o') {
                values.add(readPlain(tag, in));
                continue;
            }

            int length = in.getInt() - OBJECT_HEADER;
            Handoff.Ticket ticket = new Handoff.Ticket(in.getLong(), in.getLong());
            boolean hasCopy = in.get() == 1;
            int start = in.position();
            in.position(start + length);

            if (originals == null) {
                originals = handoff.take(task, ticket);
            }
            if (originals != null) {
                values.add(originals[values.size()]);
            } else if (hasCopy) {
                values.add(copier.read(in.array(), start, length));
            } else {
                missing = new String(in.array(), start, length, StandardCharsets.UTF_8);
            }
        }

        if (missing != null) {
            throw new LeftBehind(missing);
        }
        return values;
    }

    private static Object readPlain(byte tag, ByteBuffer in) {
        if (tag == 's' || tag == 'y') {
            int length = in.getInt();
            int start = in.position();
            in.position(start + length);
            return tag == 's'
                    ? new String(in.array(), start, length, StandardCharsets.UTF_8)
                    : Arrays.copyOfRange(in.array(), start, start + length);
        }

        long bits = in.getLong();
        return switch (tag) {
            case 'n' -> null;
            case 'l' -> Long.valueOf(bits);
            case 'i' -> Integer.valueOf((int) bits);
            case 'h' -> Short.valueOf((short) bits);
            case 'b' -> Byte.valueOf((byte) bits);
            case 'z' -> Boolean.valueOf(bits != 0);
            case 'd' -> Double.valueOf(Double.longBitsToDouble(bits));
            case 'f' -> Float.valueOf((float) Double.longBitsToDouble(bits));
            default -> throw new IllegalStateException("unknown tag " + tag);
        };
    }

    private static void number(char tag, long bits, Outbox out) {
        out.reserve(1 + Long.BYTES).put((byte) tag).putLong(bits);
    }

    private static void bytes(char tag, byte[] bytes, Outbox out) {
        out.reserve(1 + Integer.BYTES + bytes.length).put((byte) tag).putInt(bytes.length).put(bytes);
    }

    /** Returns false if the text has half of a surrogate pair, which UTF-8 would replace. */
    private static boolean isUnicode(String text) {
        for (int i = 0; i < text.length(); i++) {
            if (Character.isSurrogate(text.charAt(i))) {
                return text.codePoints().noneMatch(point -> Character.getType(point) == Character.SURROGATE);
            }
        }
        return true;
    }
}
