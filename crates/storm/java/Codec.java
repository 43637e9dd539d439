package squall.storm;

import com.esotericsoftware.kryo.Kryo;
import com.esotericsoftware.kryo.KryoException;
import com.esotericsoftware.kryo.io.Input;
import com.esotericsoftware.kryo.io.Output;
import java.io.Serializable;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.storm.serialization.SerializationFactory;
import org.apache.storm.task.TopologyContext;
import org.apache.storm.tuple.Tuple;
import org.apache.storm.tuple.TupleImpl;
import org.objenesis.ObjenesisHelper;

/** Encodes values so that they keep their Java types. `row.rs` lists the tags. It is not thread-safe. */
final class Codec {
    private final TopologyContext context;
    private final Output scratch = new Output(1024, -1);
    /** The classes that Storm's Kryo cannot write. Serializable ones are absent, because their contents decide. */
    private final Set<Class<?>> unserializable = new HashSet<>();
    private Kryo stormKryo;
    private Kryo fieldKryo;

    Codec(TopologyContext context) {
        this.context = context;
    }

    /** Writes a value. If no task receives it, an object is replaced by its class name, which only taps show. */
    void write(Object value, boolean hasReceiver, Outbox out) {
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
        } else if (!hasReceiver) {
            write("(" + value.getClass().getName() + ")", false, out);
        } else {
            scratch.setPosition(0);
            writeObject(value);
            bytes('o', scratch.toBytes(), out);
        }
    }

    Object read(ByteBuffer in) {
        byte tag = in.get();
        if (tag == 's' || tag == 'y' || tag == 'o') {
            int length = in.getInt();
            int start = in.position();
            in.position(start + length);
            return switch (tag) {
                case 's' -> new String(in.array(), start, length, StandardCharsets.UTF_8);
                case 'y' -> Arrays.copyOfRange(in.array(), start, start + length);
                default -> readObject(new Input(in.array(), start, length));
            };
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

    /** Storm does not serialize inside a worker, so topologies emit classes that are unregistered or not serializable. */
    private void writeObject(Object value) {
        // A window emits a late tuple as a value.
        if (value instanceof Tuple tuple) {
            scratch.writeByte('t');
            scratch.writeInt(tuple.getSourceTask());
            scratch.writeString(tuple.getSourceStreamId());
            scratch.writeInt(tuple.size());
            tuple.getValues().forEach(this::writeObject);
            return;
        }

        if (value instanceof ByteBuffer buffer) {
            byte[] bytes = new byte[buffer.limit()];
            buffer.get(0, bytes);
            scratch.writeByte('b');
            scratch.writeInt(bytes.length);
            scratch.writeBytes(bytes);
            scratch.writeInt(buffer.position());
            scratch.writeBoolean(buffer.order() == ByteOrder.BIG_ENDIAN);
            return;
        }

        int start = scratch.position();
        boolean byFields = value != null && unserializable.contains(value.getClass());
        try {
            writeWith(byFields, value);
        } catch (RuntimeException first) {
            try {
                scratch.setPosition(start);
                writeWith(!byFields, value);
                if (!(value instanceof Serializable)) {
                    unserializable.add(value.getClass());
                }
            } catch (RuntimeException second) {
                first.addSuppressed(second);
                String name = value.getClass().getName();
                throw new IllegalArgumentException("cannot serialize " + name + "; register a Kryo serializer for it", first);
            }
        }
    }

    private void writeWith(boolean byFields, Object value) {
        scratch.writeByte(byFields ? 'f' : 'k');
        (byFields ? fieldKryo() : stormKryo()).writeClassAndObject(scratch, value);
    }

    private Object readObject(Input in) {
        byte way = in.readByte();
        if (way == 'b') {
            ByteBuffer buffer = ByteBuffer.wrap(in.readBytes(in.readInt())).position(in.readInt());
            return buffer.order(in.readBoolean() ? ByteOrder.BIG_ENDIAN : ByteOrder.LITTLE_ENDIAN);
        }
        if (way != 't') {
            return (way == 'f' ? fieldKryo() : stormKryo()).readClassAndObject(in);
        }

        int task = in.readInt();
        String stream = in.readString();
        List<Object> values = new ArrayList<>();
        for (int left = in.readInt(); left > 0; left--) {
            values.add(readObject(in));
        }
        return new TupleImpl(context, values, context.getComponentId(task), task, stream);
    }

    /** Returns a Kryo with the topology's registrations, which uses Java serialization for other classes. */
    private Kryo stormKryo() {
        if (stormKryo == null) {
            stormKryo = SerializationFactory.getKryo(context.getConf());
            stormKryo.setRegistrationRequired(false);
        }
        return stormKryo;
    }

    /** Creates an object to fill. A view, such as a map's keys, cannot be filled, and becomes a plain collection. */
    @SuppressWarnings("unchecked")
    private static <T> T withoutConstructor(Class<T> type) {
        if (Map.class.isAssignableFrom(type)) {
            return (T) new LinkedHashMap<>();
        } else if (Set.class.isAssignableFrom(type)) {
            return (T) new LinkedHashSet<>();
        } else if (Collection.class.isAssignableFrom(type)) {
            return (T) new ArrayList<>();
        }
        return type.cast(ObjenesisHelper.newInstance(type));
    }

    /** Returns a Kryo that copies an object's fields, and needs no constructor. */
    private Kryo fieldKryo() {
        if (fieldKryo == null) {
            fieldKryo = new Kryo() {
                @Override
                public <T> T newInstance(Class<T> type) {
                    try {
                        return super.newInstance(type);
                    } catch (KryoException e) {
                        return withoutConstructor(type);
                    }
                }
            };
            fieldKryo.setRegistrationRequired(false);
            fieldKryo.setReferences(true);
        }
        return fieldKryo;
    }
}
