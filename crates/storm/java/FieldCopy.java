package squall.storm;

import com.esotericsoftware.kryo.Kryo;
import com.esotericsoftware.kryo.KryoException;
import com.esotericsoftware.kryo.Registration;
import com.esotericsoftware.kryo.Serializer;
import com.esotericsoftware.kryo.io.Input;
import com.esotericsoftware.kryo.io.Output;
import java.io.Serializable;
import java.lang.reflect.Field;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.LinkedList;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.objenesis.ObjenesisHelper;

/** A Kryo that copies an object's fields, and needs neither a registration nor a constructor. */
// Kryo's methods have raw types.
@SuppressWarnings({"rawtypes", "unchecked"})
final class FieldCopy extends Kryo {
    /** Classes of the JDK that Kryo copies exactly. */
    private static final Set<Class<?>> EXACT = Set.of(ArrayList.class, LinkedList.class, HashMap.class, TreeMap.class,
            HashSet.class, LinkedHashSet.class, TreeSet.class, Date.class, BigDecimal.class, BigInteger.class, Class.class);

    private final Kryo stormKryo;
    private final JavaCopy javaCopy = new JavaCopy();
    private final ObjectSerializer objects = new ObjectSerializer();

    FieldCopy(Kryo stormKryo) {
        this.stormKryo = stormKryo;
        setRegistrationRequired(false);
        setReferences(true);
    }

    @Override
    public Serializer getDefaultSerializer(Class type) {
        boolean isSpecial = hasOwnSerializer(type) || Shape.of(type).isMoreThanCollection;
        Serializer serializer = isSpecial ? objects : super.getDefaultSerializer(type);
        return serializer != objects && mayLoseDetail(type) ? new JavaFirst(serializer) : serializer;
    }

    /** Kryo keeps only the main value of many classes of the JDK. For example, it rounds a `Timestamp` to milliseconds. */
    private static boolean mayLoseDetail(Class<?> type) {
        boolean isExact = EXACT.contains(type) || type.isArray() || Enum.class.isAssignableFrom(type);
        return !isExact && Shape.isOfJdk(type) && Serializable.class.isAssignableFrom(type);
    }

    @Override
    protected Serializer newDefaultSerializer(Class type) {
        return objects;
    }

    /** Creates a collection to fill. A view, such as a map's keys, cannot be filled, and becomes a plain collection. */
    @Override
    public <T> T newInstance(Class<T> type) {
        try {
            return super.newInstance(type);
        } catch (KryoException e) {
            if (Map.class.isAssignableFrom(type)) {
                return (T) new LinkedHashMap<>();
            } else if (Set.class.isAssignableFrom(type)) {
                return (T) new LinkedHashSet<>();
            } else if (Collection.class.isAssignableFrom(type)) {
                return (T) new ArrayList<>();
            }
            return type.cast(ObjenesisHelper.newInstance(type));
        }
    }

    /** Creates an object whose fields will be set. A constructor is preferred, because it sets the transient ones. */
    private Object blank(Class<?> type) {
        try {
            return super.newInstance(type);
        } catch (KryoException e) {
            return ObjenesisHelper.newInstance(type);
        }
    }

    /** Returns true if the topology has registered a serializer of its own for a class. */
    private boolean hasOwnSerializer(Class<?> type) {
        Registration registration = stormKryo.getClassResolver().getRegistration(type);
        if (registration == null || registration.getId() < 0) {
            return false;
        }

        String owner = registration.getSerializer().getClass().getPackageName();
        return !owner.startsWith(Kryo.class.getPackageName()) && !owner.startsWith("org.apache.storm.serialization");
    }

    /** Writes an object with Java serialization. If that refuses its contents, uses Kryo's serializer. */
    private final class JavaFirst extends Serializer<Object> {
        private final Serializer<Object> fallback;

        JavaFirst(Serializer<Object> fallback) {
            this.fallback = fallback;
        }

        @Override
        public void write(Kryo kryo, Output output, Object value) {
            int start = output.position();
            try {
                output.writeBoolean(true);
                javaCopy.write(kryo, output, value);
            } catch (RuntimeException e) {
                output.setPosition(start);
                output.writeBoolean(false);
                fallback.write(kryo, output, value);
            }
        }

        @Override
        public Object read(Kryo kryo, Input input, Class type) {
            return input.readBoolean() ? javaCopy.read(kryo, input, type) : fallback.read(kryo, input, type);
        }
    }

    /** Writes an object with the topology's serializer, with Java serialization, or as its fields. */
    private final class ObjectSerializer extends Serializer<Object> {
        @Override
        public void write(Kryo kryo, Output output, Object value) {
            int start = output.position();
            if (hasOwnSerializer(value.getClass())) {
                try {
                    output.writeByte('k');
                    stormKryo.writeObject(output, value);
                    return;
                } catch (RuntimeException e) {
                    // The object may contain one that only its fields can copy.
                    output.setPosition(start);
                }
            }

            Shape shape = Shape.of(value.getClass());
            if (shape.serializesItself || Constant.of(value) != null) {
                try {
                    output.writeByte('j');
                    javaCopy.write(kryo, output, value);
                    return;
                } catch (RuntimeException e) {
                    if (!shape.isAllInFields()) {
                        throw e;
                    }
                    output.setPosition(start);
                }
            }

            if (!shape.isOpen) {
                throw new Uncopyable(value.getClass(), "has state that cannot be copied");
            }
            output.writeByte('f');
            for (Field field : shape.fields) {
                kryo.writeClassAndObject(output, Shape.get(field, value));
            }
        }

        @Override
        public Object read(Kryo kryo, Input input, Class type) {
            byte way = input.readByte();
            if (way == 'k') {
                return stormKryo.readObject(input, type);
            } else if (way == 'j') {
                return javaCopy.read(kryo, input, type);
            }

            Object value = blank(type);
            kryo.reference(value);
            for (Field field : Shape.of(type).fields) {
                try {
                    field.set(value, kryo.readClassAndObject(input));
                } catch (IllegalAccessException e) {
                    throw new Uncopyable(type, e);
                }
            }
            return value;
        }
    }
}
