# Debian's RabbitMQ, set up for a cluster of three. BASE names another Debian image.
ARG BASE=debian:bookworm-slim
FROM $BASE
RUN apt-get update \
 && apt-get install -y --no-install-recommends rabbitmq-server \
 && rm -rf /var/lib/apt/lists/* /var/lib/rabbitmq/mnesia /var/lib/rabbitmq/.erlang.cookie
COPY rabbitmq.conf /etc/rabbitmq/rabbitmq.conf
# The cookie is the nodes' common password. The flags keep an idle Erlang from spinning.
ENV HOME=/var/lib/rabbitmq \
    RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+S 1 +sbwt none +sbwtdcpu none +sbwtdio none"
USER rabbitmq
RUN printf example > ~/.erlang.cookie && chmod 400 ~/.erlang.cookie
EXPOSE 5672
CMD ["/usr/lib/rabbitmq/bin/rabbitmq-server"]
