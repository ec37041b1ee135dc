insert into products (name, description, price) values
    ('House Blend', 'Chocolate and hazelnut. Good at any time of day.', 12.00),
    ('Ethiopia', 'A light roast that tastes of peach and jasmine.', 16.50),
    ('Espresso', 'Dark and sweet, and strong enough for milk.', 14.00);
