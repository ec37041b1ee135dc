FROM example/php
ARG SHOP_NAME
ENV SHOP_NAME=$SHOP_NAME
COPY index.php /app/
